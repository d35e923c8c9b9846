-- Raises the last fencing token of a free lock. `delete_unused.sql` keeps the row until the clock has passed that
-- token. `acquire.sql` explains the check of `read_only`, and `acquire_contended.sql` why a new row has `waiting = 1`.
INSERT IGNORE INTO `polylock` (name, used, waiting)
SELECT ?, UTC_DATE(), 1 FROM DUAL WHERE CONCAT(@@global.read_only) IN ('0', 'OFF');

UPDATE `polylock` SET
    fence = ?,
    -- Clear the expired holder, which would otherwise regain the lock with this token if the clock were set back.
    owner = NULL,
    label = '',
    deadline = '1970-01-01',
    used = UTC_DATE(),
    version = version + 1
WHERE name = ? AND fence < ? AND deadline <= UTC_TIMESTAMP(6) AND CONCAT(@@global.read_only) IN ('0', 'OFF')
