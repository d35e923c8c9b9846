-- Deletes free locks that have been unused for the given number of days, and their expired queue entries. The next
-- token of a deleted lock comes from the server's clock, so the last token must also be that many days in the past.
--
-- With SKIP LOCKED, concurrent cleanups delete different rows, so they keep up with any number of clients. The join order
-- is fixed, because the outer query must not touch a row that the inner one has skipped.
DELETE `polylock`, `polylock_queue` FROM (
    SELECT name, fence FROM `polylock`
    WHERE used < UTC_DATE() - INTERVAL ? DAY
        AND deadline <= UTC_TIMESTAMP(6)
        AND fence < TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6) - INTERVAL ? DAY)
        AND 0 = (
            SELECT COUNT(*) FROM `polylock_queue` FORCE INDEX (turn)
            WHERE name = `polylock`.name AND deadline > UTC_TIMESTAMP(6)
        )
    ORDER BY used LIMIT ? FOR UPDATE SKIP LOCKED
) AS `polylock_old`
-- Match the token too, because a damaged table may have another row for the same name.
STRAIGHT_JOIN `polylock` ON `polylock`.name = `polylock_old`.name AND `polylock`.fence = `polylock_old`.fence
LEFT JOIN `polylock_queue` FORCE INDEX (turn)
    ON `polylock_queue`.name = `polylock_old`.name AND `polylock_queue`.deadline <= UTC_TIMESTAMP(6)
