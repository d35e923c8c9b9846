-- Finds locks that meet `is_unused.sql`.
--
-- This is a plain read, because a locking scan would visit every row that was deleted since a running backup began.
SELECT name FROM `polylock` WHERE used < UTC_DATE() - INTERVAL ? DAY AND ? ORDER BY used LIMIT ?
