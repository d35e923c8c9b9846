-- Acquires a lock, or extends the lease of its holder. If another claim holds the lock, this claim enters the
-- queue, or keeps its place there.
CREATE OR REPLACE PROCEDURE polylock.acquire(
    lock_name text,
    me uuid,                    -- the owner of this claim
    my_label text,
    lease interval,
    waits boolean,              -- whether this claim enters the queue if the lock is busy
    my_listener text,           -- the channel that notifies the waiting process, or NULL
    OUT my_token bigint,        -- the fencing token if this claim holds the lock now
    OUT is_new boolean,         -- whether the lock had no row
    OUT my_ticket bigint,       -- the place in the queue
    OUT free_in bigint          -- how many microseconds are left of another holder's lease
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

    -- Fast path: take the lock if it is free and has no waiters.
    UPDATE polylock.locks SET
        owner = me,
        label = my_label,
        token = polylock.next_token(token),
        since = clock_timestamp(),
        deadline = clock_timestamp() + lease,
        evicted = false,
        used = current_date
    WHERE name = lock_name AND deadline <= clock_timestamp() AND NOT queued
    RETURNING token INTO my_token;
    IF FOUND THEN
        RETURN;
    END IF;

    -- If the lock has no row yet, create the row with this claim as its holder.
    INSERT INTO polylock.locks (name, owner, label, token, since, deadline)
    VALUES (lock_name, me, my_label, polylock.next_token(0), clock_timestamp(), clock_timestamp() + lease)
    -- Naming the column makes this statement fail while the primary key is missing, as during a restore.
    ON CONFLICT (name) DO NOTHING
    RETURNING token INTO my_token;
    IF FOUND THEN
        is_new = true;
        RETURN;
    END IF;

    -- A claim that does not wait can be refused with a plain read, without locking the row.
    IF NOT waits THEN
        SELECT polylock.microseconds_until(deadline) INTO free_in FROM polylock.locks
        WHERE name = lock_name AND owner <> me AND deadline > clock_timestamp();
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;

    SELECT * INTO lock FROM polylock.locks WHERE name = lock_name FOR UPDATE;
    IF NOT FOUND THEN
        RAISE serialization_failure USING MESSAGE = 'the row of the lock was deleted meanwhile';
    END IF;

    -- This claim may already hold the lock, after a hand-over or a lost answer. If so, extend its lease.
    IF lock.owner = me AND lock.deadline > clock_timestamp() THEN
        UPDATE polylock.locks SET deadline = clock_timestamp() + lease WHERE name = lock_name;
        my_token = lock.token;
        RETURN;
    END IF;

    free_in = polylock.microseconds_until(lock.deadline);
    IF NOT waits AND free_in > 0 THEN
        -- Another claim has taken the lock since the check above, and this claim does not wait.
        RETURN;
    END IF;

    -- Enter the queue even if the lock is free, so that earlier waiters go first. A claim that is already queued keeps
    -- its ticket, unless its entry has expired.
    INSERT INTO polylock.queue AS mine (name, owner, label, deadline, listener)
    VALUES (lock_name, me, my_label, clock_timestamp() + lease, my_listener)
    ON CONFLICT (name, owner) DO UPDATE SET
        ticket = CASE WHEN mine.deadline > clock_timestamp() THEN mine.ticket ELSE excluded.ticket END,
        deadline = excluded.deadline,
        listener = excluded.listener
    WHERE NOT mine.released
    RETURNING ticket INTO my_ticket;
    IF NOT FOUND THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'this claim was released';
    END IF;
    IF NOT lock.queued OR my_ticket <= lock.served THEN
        -- Set `queued`, which turns off the fast paths. Also keep `served` below this ticket, or `hand_over` would skip
        -- the claim: logical replication does not copy sequences, so tickets can restart at 1 on the new server.
        lock.served = least(lock.served, my_ticket - 1);
        UPDATE polylock.locks SET queued = true, served = lock.served WHERE name = lock_name;
    END IF;

    IF free_in <= 0 THEN
        SELECT * INTO next FROM polylock.hand_over(lock);
        free_in = polylock.microseconds_until(next.deadline);
        IF next.owner = me THEN
            my_token = next.token;
            RETURN;
        END IF;
        IF NOT waits THEN
            DELETE FROM polylock.queue WHERE name = lock_name AND owner = me;
        END IF;
        IF next.listener IS NOT NULL THEN
            -- Commit the writes first, and notify in a second transaction. PostgreSQL serialises the commits of
            -- transactions that notify, so waiting for the disk in such a commit would delay other locks.
            COMMIT;
            PERFORM pg_notify(next.listener, concat_ws(' ', next.owner, next.ticket, next.token));
        END IF;
    END IF;
END
$$;
