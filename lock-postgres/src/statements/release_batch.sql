-- Releases the locks that have no waiters, as the first step of the procedure `release` does, and returns their names.
-- Rows that another transaction has locked are skipped. Matching names and owners in two separate lists is safe,
-- because each owner belongs to only one lock.
UPDATE polylock.locks SET owner = NULL, label = '', deadline = 'epoch'
WHERE name = ANY (ARRAY(
    SELECT name FROM polylock.locks
    WHERE name = ANY (?) AND owner = ANY (?) AND deadline > clock_timestamp() AND NOT queued
    FOR UPDATE SKIP LOCKED
)) AND ? -- fails if the primary key is missing (see `KeyCheck`)
RETURNING name, set_config('synchronous_commit', 'off', true)
