-- The condition for a free lock that has been unused for the given number of days. The next token of a deleted lock comes
-- from the server's clock, so the last token must also be that many days in the past.
--
-- DATEDIFF keeps the server from using the index on `used`.
DATEDIFF(UTC_DATE(), used) > ?
AND deadline <= UTC_TIMESTAMP(6)
AND fence < TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6) - INTERVAL ? DAY)
AND 0 = (
    SELECT COUNT(*) FROM `polylock_queue` FORCE INDEX (turn) WHERE name = `polylock`.name AND deadline > UTC_TIMESTAMP(6)
)
