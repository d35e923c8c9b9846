-- Creates the rows of many locks. Fails instead of waiting for another transaction.
SET STATEMENT innodb_lock_wait_timeout = 0 FOR
INSERT IGNORE INTO `polylock` (name, used) VALUES ?
