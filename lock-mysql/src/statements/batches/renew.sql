-- Renews locks, except those whose holders are evicted. `update_batch.sql` completes the statement.
SET
    deadline = GREATEST(deadline, UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND),
    version = version + 1
WHERE owner IN (?) AND deadline > UTC_TIMESTAMP(6)
    AND CONCAT(@@global.read_only) IN ('0', 'OFF')
    AND NOT (called <=> fence AND nonce <=> 'evicted')
