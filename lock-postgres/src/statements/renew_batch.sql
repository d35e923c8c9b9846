-- Renews locks that have the same lease. Skips evicted holders, and rows that another transaction has locked. Matching
-- names and owners in two separate lists is safe, because each owner belongs to only one lock.
WITH renewable AS (
    SELECT name FROM polylock.locks
    WHERE name IN (?) AND owner IN (?) AND deadline > clock_timestamp() AND NOT evicted
    FOR UPDATE SKIP LOCKED
)
UPDATE polylock.locks SET deadline = greatest(deadline, clock_timestamp() + ?)
FROM renewable WHERE locks.name = renewable.name
RETURNING owner
