-- Acquires a lock that is free and that nobody waits for. LAST_INSERT_ID() returns the fencing token.
-- The index hint only makes the statement fail if the table has lost its primary key. See `table_check.rs`.
--
-- The row's own counter is enough while the row exists. The server's clock, in microseconds, keeps tokens
-- growing after the table was lost or restored from a backup.
UPDATE `polylock` IGNORE INDEX FOR GROUP BY (PRIMARY) SET
    fence = LAST_INSERT_ID(
        GREATEST(fence + 1, CAST(TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS UNSIGNED))
    ),
    owner = ?,
    label = ?,
    deadline = UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND,
    used = UTC_DATE(),
    version = version + 1
WHERE name = ? AND deadline <= UTC_TIMESTAMP(6) AND waiting = 0
    -- `read_only` does not stop an administrator. It is a number or a word, depending on the server's version.
    AND CONCAT(@@global.read_only) IN ('0', 'OFF')
