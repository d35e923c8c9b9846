-- Returns whether this claim is evicted, or no row if it does not hold the lock.
SELECT called <=> fence AND nonce <=> 'evicted' FROM `polylock`
WHERE name = ? AND owner = ? AND deadline > UTC_TIMESTAMP(6)
UNION ALL
-- On a read-only server, always return a row. A replica may not have the lock's row yet, and an empty result would
-- report the lock as lost.
SELECT 0 FROM DUAL WHERE CONCAT(@@global.read_only) NOT IN ('0', 'OFF')
