-- Releases those locks that nobody waits for, as `../release.sql` does. `update_batch.sql` completes the statement.
SET
    owner = NULL,
    label = '',
    deadline = '1970-01-01',
    version = version + 1
WHERE owner IN (?) AND deadline > UTC_TIMESTAMP(6) AND waiting = 0
