-- Admits claims from the front of the queue for as long as enough of the 2^32 shares are free, and updates the row in
-- `locks`. Returns a notification for each admitted claim except `me`.
--
-- `lock` must be the row that `prune_shares` has returned in this transaction.
CREATE OR REPLACE FUNCTION polylock.admit(
    lock polylock.locks,
    me uuid,
    OUT channels text[],
    OUT messages text[]
) LANGUAGE plpgsql AS $$
DECLARE
    -- The stand-in owner that the row in `locks` has while shared claims hold the lock.
    sharers CONSTANT uuid = '00000000-0000-0000-0000-000000000000';
    free bigint;
    holders record;
    next record;
BEGIN
    IF lock.owner <> sharers THEN
        -- An exclusive claim holds the lock, so no waiter can be admitted.
        RETURN;
    END IF;

    SELECT 4294967296 - coalesce(sum(shares), 0) INTO free
    FROM polylock.shared_claims WHERE name = lock.name AND token IS NOT NULL;
    LOOP
        SELECT owner, ticket, listener INTO next FROM polylock.queue
        WHERE name = lock.name AND NOT released AND ticket > lock.served
        ORDER BY ticket LIMIT 1;
        EXIT WHEN NOT FOUND;

        -- Admit the waiter if enough shares are free. An exclusive waiter has no row in `shared_claims`, so it ends the
        -- loop, and no shared claim overtakes it.
        UPDATE polylock.shared_claims SET token = polylock.next_token(lock.token), since = clock_timestamp()
        WHERE name = lock.name AND owner = next.owner AND shares <= free;
        EXIT WHEN NOT FOUND;
        SELECT token, free - shares INTO lock.token, free
        FROM polylock.shared_claims WHERE name = lock.name AND owner = next.owner;

        DELETE FROM polylock.queue WHERE name = lock.name AND owner = next.owner;
        lock.served = next.ticket;
        IF next.listener IS NOT NULL AND next.owner <> me THEN
            channels = channels || next.listener;
            messages = messages || concat_ws(' ', next.owner, next.ticket, lock.token);
        END IF;
    END LOOP;

    SELECT min(since) AS since, max(deadline) AS deadline INTO holders
    FROM polylock.shared_claims WHERE name = lock.name AND token IS NOT NULL;
    IF holders.deadline IS NULL THEN
        -- No shared claim holds the lock, so hand it to the exclusive claim at the front of the queue, if there is one.
        SELECT * INTO next FROM polylock.hand_over(lock);
        IF next.owner = me THEN
            -- The exclusive waiter ahead of `me` has just expired, so `hand_over` gave `me` the whole lock. Start
            -- again, so that `me` keeps only its own shares.
            SELECT * INTO channels, messages FROM polylock.admit(polylock.prune_shares(lock.name), me);
        ELSIF next.listener IS NOT NULL THEN
            channels = ARRAY[next.listener];
            messages = ARRAY[concat_ws(' ', next.owner, next.ticket, next.token)];
        END IF;
        RETURN;
    END IF;

    UPDATE polylock.locks SET
        owner = sharers,
        label = 'shared',
        token = lock.token,
        since = holders.since,
        deadline = holders.deadline,
        evicted = false,
        queued = EXISTS (SELECT FROM polylock.queue WHERE name = lock.name),
        served = lock.served,
        used = current_date
    WHERE name = lock.name;
END
$$;
