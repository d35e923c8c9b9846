-- Renews one lock, unless its holder is evicted. An eviction sets `nonce` to `evicted` and `called` to the token of the
-- holder, as create_tables.sql describes.
--
-- UTC_TIMESTAMP is the time at which the statement began. A later renewal may overtake a statement that waits for a
-- table lock, so GREATEST keeps the older statement from moving the deadline back.
UPDATE `polylock` IGNORE INDEX FOR GROUP BY (PRIMARY) SET
    deadline = GREATEST(deadline, UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND),
    version = version + 1
WHERE name = ? AND owner = ? AND deadline > UTC_TIMESTAMP(6)
    AND CONCAT(@@global.read_only) IN ('0', 'OFF')
    AND NOT (called <=> fence AND nonce <=> 'evicted')
