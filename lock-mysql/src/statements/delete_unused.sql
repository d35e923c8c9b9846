-- Deletes some of the locks that `find_unused.sql` has found, if they still meet `is_unused.sql`, and their expired queue
-- entries.
--
-- With SKIP LOCKED, concurrent cleanups delete different rows. The join order is fixed, because the outer query must not
-- touch a row that the inner one has skipped.
DELETE `polylock`, `polylock_queue` FROM (
    SELECT name, fence FROM `polylock` WHERE name IN (?) AND ? LIMIT ? FOR UPDATE SKIP LOCKED
) AS `polylock_old`
-- Match the token too, because a damaged table may have another row for the same name.
STRAIGHT_JOIN `polylock` ON `polylock`.name = `polylock_old`.name AND `polylock`.fence = `polylock_old`.fence
LEFT JOIN `polylock_queue` FORCE INDEX (turn)
    ON `polylock_queue`.name = `polylock_old`.name AND `polylock_queue`.deadline <= UTC_TIMESTAMP(6)
