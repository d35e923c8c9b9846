-- Returns the version of a lock's row if another transaction has locked it. Never waits for the row.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '1s';
-- Do not wait for the disk. Briefly locking a free row counts as a write, but need not be durable.
SET LOCAL synchronous_commit = off;
-- xmax, the ID of the locking transaction, serves as the version. It changes even when waiters lock the row in turn
-- without updating it.
SELECT xmax::text::bigint FROM polylock.locks
WHERE name = ? AND NOT EXISTS (SELECT FROM polylock.locks WHERE name = ? FOR UPDATE SKIP LOCKED)
