-- Renews claims that share one lock, except those that are evicted. Returns the owner of each claim that holds the
-- lock, whether it is evicted, and whether it was renewed.
--
-- The join order is fixed, because every transaction locks the row of the lock first.
SET @name = ?, @deadline = UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND;

UPDATE `polylock` AS locked IGNORE INDEX FOR GROUP BY (PRIMARY)
STRAIGHT_JOIN `polylock_share` AS claim FORCE INDEX (PRIMARY) SET
    locked.deadline = GREATEST(locked.deadline, CAST(@deadline AS DATETIME(6))),
    locked.version = locked.version + 1,
    claim.deadline = GREATEST(claim.deadline, CAST(@deadline AS DATETIME(6)))
WHERE locked.name = @name AND locked.owner = X'00000000000000000000000000000000'
    AND claim.name = @name AND claim.owner IN (?) AND token IS NOT NULL AND claim.deadline > UTC_TIMESTAMP(6)
    AND CONCAT(@@global.read_only) IN ('0', 'OFF')
    AND NOT (evicted OR called <=> fence AND locked.nonce <=> 'evicted');

SELECT claim.owner, evicted OR called <=> fence AND locked.nonce <=> 'evicted', claim.deadline >= @deadline
FROM `polylock` AS locked JOIN `polylock_share` AS claim USING (name)
WHERE name = @name AND locked.owner = X'00000000000000000000000000000000'
    AND claim.owner IN (?) AND token IS NOT NULL AND claim.deadline > UTC_TIMESTAMP(6)
