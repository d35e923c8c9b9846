-- Renews one lock, unless its holder is evicted.
--
-- UTC_TIMESTAMP is the time at which the statement began. It may have waited for a table lock since, while a later
-- renewal has passed it. So no statement moves the deadline of a claim back.
UPDATE `polylock` IGNORE INDEX FOR GROUP BY (PRIMARY) SET
    deadline = GREATEST(deadline, UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND),
    version = version + 1
WHERE name = ? AND owner = ? AND deadline > UTC_TIMESTAMP(6)
    AND CONCAT(@@global.read_only) IN ('0', 'OFF')
    AND NOT (called <=> fence AND nonce <=> 'evicted')
