-- Notifies the process of @first, unless that process sent this request. If there is nobody to notify, the target is 0,
-- which matches no connection.
KILL QUERY IF(@first IS NOT NULL AND @nonce IS NOT NULL AND NOT @nonce <=> @my_nonce,
    IS_USED_LOCK(CONCAT('polylock_', @nonce)),
    0)
