-- Releases those locks that nobody waits for, as the first step of the procedure `release` does, and returns their names.
-- Rows that another transaction has locked are skipped. An owner has only one lock, so the two lists match in one way only.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '20ms';
UPDATE polylock.locks SET owner = NULL, label = '', deadline = 'epoch'
WHERE name = ANY (ARRAY(
    SELECT name FROM polylock.locks
    WHERE name = ANY (ARRAY[?]) AND owner = ANY (ARRAY[?]::uuid[]) AND deadline > clock_timestamp() AND NOT queued
    FOR UPDATE SKIP LOCKED
))
RETURNING name
