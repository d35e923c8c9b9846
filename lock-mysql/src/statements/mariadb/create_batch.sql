-- Acquires the locks of a batch that have no row, as `../acquire_new.sql` does. Fails instead of waiting for another
-- transaction. Parameters: a list of names with their owners, the label and the lease.
SET STATEMENT innodb_lock_wait_timeout = 0 FOR
INSERT IGNORE INTO `polylock` (name, owner, label, deadline, fence, used, version)
WITH `polylock_new` (name, owner) AS (VALUES ?)
SELECT
    name, owner, ?, UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND,
    TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), UTC_DATE(), 1
FROM `polylock_new`
WHERE CONCAT(@@global.read_only) IN ('0', 'OFF')
