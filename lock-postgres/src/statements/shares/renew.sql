-- Renews claims that share one lock, except those that are evicted. Returns the owner of each claim that holds the
-- lock, and whether it is evicted.
--
-- Use READ COMMITTED, because other holders constantly update the row of a shared lock. At a stricter isolation level,
-- those updates would make this statement fail.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '1s';
WITH lock AS (
    SELECT name, evicted FROM polylock.locks
    WHERE name = ? AND owner = '00000000-0000-0000-0000-000000000000' AND deadline > clock_timestamp()
    FOR UPDATE
), renewed AS (
    UPDATE polylock.shared_claims AS claim SET deadline = CASE
        WHEN claim.evicted OR lock.evicted THEN deadline
        ELSE greatest(deadline, clock_timestamp() + ?)
    END
    FROM lock
    WHERE claim.name = lock.name AND owner IN (?) AND token IS NOT NULL AND deadline > clock_timestamp()
    RETURNING owner, deadline, claim.evicted OR lock.evicted AS evicted
), extended AS (
    UPDATE polylock.locks SET deadline = greatest(deadline, (SELECT max(deadline) FROM renewed))
    FROM lock WHERE locks.name = lock.name
)
SELECT owner, evicted FROM renewed
