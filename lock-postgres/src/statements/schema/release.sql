-- Releases a lock, or removes the claim from the queue. If the lock is free afterwards, hands it to the first waiter.
CREATE OR REPLACE PROCEDURE polylock.release(
    lock_name text,
    me uuid,                    -- the owner of this claim
    unanswered boolean,         -- whether an earlier acquire of this claim may still arrive
    OUT removed boolean         -- whether the claim held the lock or was in the queue
) LANGUAGE plpgsql AS $$
DECLARE
    lock polylock.locks;
    next record;
BEGIN
    -- Switch to READ COMMITTED, so that each statement sees the latest commits of other clients. Only a new transaction
    -- can change the isolation level.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    PERFORM set_config('lock_timeout', '1s', true);

    -- Fast path: free the lock if it has no waiters, and no late acquire has to be rejected.
    UPDATE polylock.locks SET owner = NULL, label = '', deadline = 'epoch'
    WHERE name = lock_name AND owner = me AND deadline > clock_timestamp() AND NOT queued AND NOT unanswered;
    removed = FOUND;
    IF removed THEN
        -- Commit without waiting for the disk. If a crash undoes the release, the lock only stays taken until its lease
        -- ends. The next grant does wait for the disk, which makes this release durable too.
        PERFORM set_config('synchronous_commit', 'off', true);
        RETURN;
    END IF;

    IF unanswered THEN
        INSERT INTO polylock.locks (name, queued) VALUES (lock_name, true)
        ON CONFLICT (name) DO UPDATE SET queued = true, used = current_date;
    END IF;
    SELECT * INTO lock FROM polylock.locks WHERE name = lock_name FOR UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    removed = lock.owner IS NOT DISTINCT FROM me AND lock.deadline > clock_timestamp();

    DELETE FROM polylock.queue
    WHERE name = lock_name AND owner = me AND NOT released AND deadline > clock_timestamp();
    removed = removed OR FOUND;

    IF unanswered THEN
        -- Leave a queue row that is marked as `released`, so that a late acquire of this claim fails.
        DELETE FROM polylock.queue WHERE name = lock_name AND released AND deadline <= clock_timestamp();
        INSERT INTO polylock.queue (name, owner, released, deadline)
        VALUES (lock_name, me, true, clock_timestamp() + interval '5 minutes')
        ON CONFLICT (name, owner) DO UPDATE SET released = true, deadline = excluded.deadline;
    END IF;

    IF lock.owner = me OR lock.deadline <= clock_timestamp() THEN
        SELECT * INTO next FROM polylock.hand_over(lock);
        IF next.listener IS NOT NULL THEN
            -- Commit the writes first, and notify in a second transaction. PostgreSQL serialises the commits of
            -- transactions that notify, so waiting for the disk in such a commit would delay other locks.
            COMMIT;
            PERFORM pg_notify(next.listener, concat_ws(' ', next.owner, next.ticket, next.token));
        END IF;
    ELSIF removed AND lock.owner = '00000000-0000-0000-0000-000000000000' THEN
        -- A waiter has left the queue of a shared lock, so the first remaining waiter may now be able to join the
        -- holders. Notify that waiter with ticket 0, which grants nothing and only makes it repeat its acquire.
        SELECT owner, listener INTO next FROM polylock.queue
        WHERE name = lock_name AND NOT released AND ticket > lock.served AND deadline > clock_timestamp()
        ORDER BY ticket LIMIT 1;
        IF next.listener IS NOT NULL THEN
            COMMIT;
            PERFORM pg_notify(next.listener, concat_ws(' ', next.owner, 0, 0));
        END IF;
    END IF;
END
$$;
