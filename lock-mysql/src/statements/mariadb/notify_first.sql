-- Notifies the process of @first, unless that process sent this request.
IF @first IS NOT NULL AND @nonce IS NOT NULL AND NOT @nonce <=> @my_nonce THEN
    KILL QUERY IS_USED_LOCK(CONCAT('polylock_', @nonce));
END IF;
