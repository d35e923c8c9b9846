-- Like `acquire`, but for a shared claim (a reader or a semaphore permit), which asks for `my_shares` shares.
CREATE OR REPLACE PROCEDURE polylock.acquire_shares(
    lock_name text,
    me uuid,
    my_label text,
    lease interval,
    waits boolean,
    my_listener text,
    my_shares bigint,
    OUT my_token bigint,
    OUT is_new boolean,
    OUT my_ticket bigint,
    OUT free_in bigint          -- how many microseconds are left of the lease that ends first
) LANGUAGE plpgsql AS $$
DECLARE
    lock polylock.locks;
    my_deadline timestamptz;
    admitted record;
BEGIN
    -- Switch to READ COMMITTED, so that each statement sees the latest commits of other clients. Only a new transaction
    -- can change the isolation level.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    PERFORM set_config('lock_timeout', '1s', true);

    INSERT INTO polylock.locks (name) VALUES (lock_name) ON CONFLICT (name) DO NOTHING;
    is_new = FOUND;
    lock = polylock.prune_shares(lock_name);
    IF lock.name IS NULL THEN
        RAISE serialization_failure USING MESSAGE = 'the row of the lock was deleted meanwhile';
    END IF;

    my_deadline = clock_timestamp() + lease;
    INSERT INTO polylock.shared_claims (name, owner, shares, label, deadline)
    VALUES (lock_name, me, my_shares, my_label, my_deadline)
    ON CONFLICT (name, owner) DO UPDATE SET deadline = my_deadline
    RETURNING token INTO my_token;

    -- Every new claim goes through the queue, so that it cannot overtake a waiter.
    IF my_token IS NULL THEN
        INSERT INTO polylock.queue AS mine (name, owner, label, deadline, listener)
        VALUES (lock_name, me, my_label, my_deadline, my_listener)
        ON CONFLICT (name, owner) DO UPDATE SET deadline = my_deadline, listener = my_listener
        WHERE NOT mine.released
        RETURNING ticket INTO my_ticket;
        IF NOT FOUND THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = 'this claim was released';
        END IF;
        -- Logical replication does not copy sequences, so tickets can restart at 1 on the new server. Keep `served`
        -- below this ticket, or `admit` would skip the claim.
        lock.served = least(lock.served, my_ticket - 1);
    END IF;

    SELECT * INTO admitted FROM polylock.admit(lock, me);
    SELECT token INTO my_token FROM polylock.shared_claims WHERE name = lock_name AND owner = me;

    IF my_token IS NULL THEN
        IF waits THEN
            UPDATE polylock.locks SET queued = true, served = least(served, my_ticket - 1)
            WHERE name = lock_name AND (NOT queued OR served >= my_ticket);
        ELSE
            DELETE FROM polylock.queue WHERE name = lock_name AND owner = me;
            DELETE FROM polylock.shared_claims WHERE name = lock_name AND owner = me;
        END IF;
        SELECT polylock.microseconds_until(least(
            deadline,
            (SELECT min(deadline) FROM polylock.shared_claims WHERE name = lock_name AND token IS NOT NULL)
        )) INTO free_in FROM polylock.locks WHERE name = lock_name;
    END IF;

    IF admitted.channels IS NOT NULL THEN
        -- Commit the writes first, and notify in a second transaction. PostgreSQL serialises the commits of
        -- transactions that notify, so waiting for the disk in such a commit would delay other locks.
        COMMIT;
        PERFORM pg_notify(channel, message) FROM unnest(admitted.channels, admitted.messages) AS _(channel, message);
    END IF;
END
$$;
