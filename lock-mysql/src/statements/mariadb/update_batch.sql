-- Changes the rows of many locks.
--
-- Never waits for a row that another transaction has locked: the statement fails instead. Without FORCE INDEX,
-- MariaDB reads the whole table if the batch is a large part of it, and fails on the locked rows of other locks.
SET STATEMENT innodb_lock_wait_timeout = 0 FOR
UPDATE `polylock` FORCE INDEX (PRIMARY)
-- The client inserts a `SET … WHERE …` clause from the folder `batches` here.
?
    AND name IN (?)
