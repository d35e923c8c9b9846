-- Like `release`, but for a shared claim. Then admits the waiters for which enough shares are free.
CREATE OR REPLACE PROCEDURE polylock.release_shares(
    lock_name text,
    me uuid,
    unanswered boolean,
    OUT removed boolean
) LANGUAGE plpgsql AS $$
DECLARE
    lock polylock.locks;
    admitted record;
BEGIN
    -- Switch to READ COMMITTED, so that each statement sees the latest commits of other clients. Only a new transaction
    -- can change the isolation level.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    PERFORM set_config('lock_timeout', '1s', true);

    IF unanswered THEN
        INSERT INTO polylock.locks (name, queued) VALUES (lock_name, true)
        ON CONFLICT (name) DO UPDATE SET queued = true, used = current_date;
    END IF;
    lock = polylock.prune_shares(lock_name);
    removed = false;
    IF lock.name IS NULL THEN
        RETURN;
    END IF;

    DELETE FROM polylock.shared_claims WHERE name = lock_name AND owner = me;
    removed = FOUND;
    DELETE FROM polylock.queue WHERE name = lock_name AND owner = me AND NOT released;

    IF unanswered THEN
        -- Leave a queue row that is marked as `released`, so that a late acquire of this claim fails.
        INSERT INTO polylock.queue (name, owner, released, deadline)
        VALUES (lock_name, me, true, clock_timestamp() + interval '5 minutes')
        ON CONFLICT (name, owner) DO UPDATE SET deadline = excluded.deadline;
    END IF;

    SELECT * INTO admitted FROM polylock.admit(lock, me);
    IF admitted.channels IS NOT NULL THEN
        -- Commit the writes first, and notify in a second transaction. PostgreSQL serialises the commits of
        -- transactions that notify, so waiting for the disk in such a commit would delay other locks.
        COMMIT;
        PERFORM pg_notify(channel, message) FROM unnest(admitted.channels, admitted.messages) AS _(channel, message);
    END IF;
END
$$;
