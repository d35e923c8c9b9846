-- Locks the row in `locks`, removes expired claims, and applies any hand-over or eviction to the shared claims. Returns
-- the row with its effective owner, or NULLs if the lock has no row.
CREATE OR REPLACE FUNCTION polylock.prune_shares(lock_name text) RETURNS polylock.locks LANGUAGE plpgsql AS $$
DECLARE
    -- The stand-in owner that the row in `locks` has while shared claims hold the lock.
    sharers CONSTANT uuid = '00000000-0000-0000-0000-000000000000';
    lock polylock.locks;
    moment timestamptz;
BEGIN
    SELECT * INTO lock FROM polylock.locks WHERE name = lock_name FOR UPDATE;
    IF NOT FOUND THEN
        RETURN lock;
    END IF;
    moment = clock_timestamp();
    IF lock.deadline <= moment THEN
        lock.owner = NULL;
    END IF;

    DELETE FROM polylock.queue WHERE name = lock_name AND deadline <= moment;
    DELETE FROM polylock.shared_claims
    WHERE name = lock_name AND (deadline <= moment OR token IS NOT NULL AND lock.owner IS DISTINCT FROM sharers);

    -- `hand_over` gives the whole lock to the first waiter. If that waiter is a shared claim, convert it to a holder of
    -- only its own shares.
    IF lock.owner <> sharers THEN
        UPDATE polylock.shared_claims SET token = lock.token, since = lock.since, deadline = lock.deadline
        WHERE name = lock_name AND owner = lock.owner;
        IF FOUND THEN
            lock.owner = sharers;
        END IF;
    END IF;

    -- Evicting the stand-in owner in `locks` evicts all shared holders.
    IF lock.evicted THEN
        UPDATE polylock.shared_claims SET evicted = true WHERE name = lock_name AND token IS NOT NULL;
    END IF;
    RETURN lock;
END
$$;
