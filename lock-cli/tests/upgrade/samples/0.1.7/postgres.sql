-- last token of orders/42: 8000000000000002
-- last token of report: 1799151284648179
-- last token of backup: 8000000000000001
-- last token of catalog: 1799151289026398
-- last token of pool: 1799151289125083
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
CREATE SCHEMA polylock;
CREATE PROCEDURE polylock.acquire(IN lock_name text, IN me uuid, IN my_label text, IN lease interval, IN waits boolean, IN my_listener text, OUT my_token bigint, OUT is_new boolean, OUT my_ticket bigint, OUT free_in bigint)
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE polylock.acquire_shares(IN lock_name text, IN me uuid, IN my_label text, IN lease interval, IN waits boolean, IN my_listener text, IN my_shares bigint, OUT my_token bigint, OUT is_new boolean, OUT my_ticket bigint, OUT free_in bigint)
    LANGUAGE plpgsql
    AS $$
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
CREATE TABLE polylock.locks (
    name text NOT NULL COLLATE pg_catalog."C",
    owner uuid,
    label text DEFAULT ''::text NOT NULL,
    token bigint DEFAULT 0 NOT NULL,
    since timestamp with time zone DEFAULT '1970-01-01 00:00:00+00'::timestamp with time zone NOT NULL,
    deadline timestamp with time zone DEFAULT '1970-01-01 00:00:00+00'::timestamp with time zone NOT NULL,
    evicted boolean DEFAULT false NOT NULL,
    queued boolean DEFAULT false NOT NULL,
    served bigint DEFAULT 0 NOT NULL,
    used date DEFAULT CURRENT_DATE NOT NULL
)
WITH (fillfactor='50');
COMMENT ON TABLE polylock.locks IS 'polylock, format 1';
CREATE FUNCTION polylock.admit(lock polylock.locks, me uuid, OUT channels text[], OUT messages text[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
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
CREATE FUNCTION polylock.fence(lock_name text, fencing_token bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO polylock.fences AS last (name, token) VALUES (lock_name, fencing_token)
    ON CONFLICT (name) DO UPDATE SET token = fencing_token, used = current_date
    WHERE last.token <= fencing_token;
    IF NOT FOUND THEN
        RAISE object_not_in_prerequisite_state
        USING MESSAGE = format('a later holder of the lock %L has written', lock_name);
    END IF;
END
$$;
CREATE FUNCTION polylock.hand_over(lock polylock.locks, OUT owner uuid, OUT token bigint, OUT ticket bigint, OUT deadline timestamp with time zone, OUT listener text) RETURNS record
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    first polylock.queue;
BEGIN
    -- Find the first unexpired waiter. Start after the ticket `served`, because earlier claims have left the queue, but
    -- their dead index entries would slow down the search until the next vacuum.
    SELECT * INTO first FROM polylock.queue
    WHERE name = lock.name AND NOT released AND ticket > lock.served AND deadline > clock_timestamp()
    ORDER BY ticket LIMIT 1;
    IF NOT FOUND THEN
        DELETE FROM polylock.queue WHERE name = lock.name AND deadline <= clock_timestamp();
        UPDATE polylock.locks SET
            owner = NULL,
            label = '',
            deadline = 'epoch',
            queued = EXISTS (SELECT FROM polylock.queue WHERE name = lock.name)
        WHERE name = lock.name;
        RETURN;
    END IF;
    -- Remove the new holder from the queue, together with the expired claims ahead of it.
    DELETE FROM polylock.queue
    WHERE name = lock.name AND NOT released AND ticket > lock.served AND ticket <= first.ticket;
    UPDATE polylock.locks SET
        owner = first.owner,
        label = first.label,
        token = polylock.next_token(token),
        since = clock_timestamp(),
        deadline = first.deadline,
        evicted = false,
        served = first.ticket,
        used = current_date
    WHERE name = lock.name
    RETURNING owner, token, served, deadline, first.listener
    INTO hand_over.owner, hand_over.token, hand_over.ticket, hand_over.deadline, hand_over.listener;
END
$$;
CREATE FUNCTION polylock.microseconds_until(moment timestamp with time zone) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT (extract(epoch FROM moment - clock_timestamp()) * 1000000)::bigint
$$;
CREATE FUNCTION polylock.next_token(last bigint) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT greatest(last + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
$$;
CREATE FUNCTION polylock.prune_shares(lock_name text) RETURNS polylock.locks
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE polylock.release(IN lock_name text, IN me uuid, IN unanswered boolean, OUT removed boolean)
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE polylock.release_shares(IN lock_name text, IN me uuid, IN unanswered boolean, OUT removed boolean)
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE polylock.write_record(IN lock_name text, IN me uuid, IN record_key text, IN new_value bytea, IN new_token bigint, IN new_write bigint, IN expected_token bigint, IN expected_write bigint, OUT outcome text, OUT present_format smallint)
    LANGUAGE plpgsql
    AS $$
DECLARE
    present polylock.records;
BEGIN
    -- Switch to READ COMMITTED, so that each statement sees the latest commits of other clients. Only a new transaction
    -- can change the isolation level.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    PERFORM set_config('lock_timeout', '1s', true);
    -- Check that the claim holds the lock. FOR UPDATE keeps the holder from changing until this transaction ends.
    PERFORM FROM polylock.locks
    WHERE name = lock_name AND owner = me AND token = new_token AND deadline > clock_timestamp()
    FOR UPDATE;
    IF NOT FOUND THEN
        outcome = 'not held';
        RETURN;
    END IF;
    SELECT * INTO present FROM polylock.records WHERE name = lock_name AND key = record_key;
    present_format = present.format;
    present.token = coalesce(present.token, 0);
    present.write_number = coalesce(present.write_number, 0);
    IF (present.token, present.write_number) = (new_token, new_write) THEN
        -- The record already has the new version, so this request is a retry of a successful write.
        outcome = 'written';
    ELSIF present_format <> 1
        OR (present.token, present.write_number) > (new_token, new_write)
        OR (present.token, present.write_number) <> (expected_token, expected_write)
    THEN
        outcome = 'changed';
    ELSE
        outcome = CASE WHEN present_format IS NULL THEN 'created' ELSE 'written' END;
        INSERT INTO polylock.records VALUES
            (lock_name, record_key, 1, new_token, new_write, new_value, clock_timestamp())
        ON CONFLICT (name, key) DO UPDATE SET
            token = new_token,
            write_number = new_write,
            value = new_value,
            written = clock_timestamp();
    END IF;
END
$$;
CREATE TABLE polylock.fences (
    name text NOT NULL COLLATE pg_catalog."C",
    token bigint NOT NULL,
    used date DEFAULT CURRENT_DATE NOT NULL
);
CREATE TABLE polylock.queue (
    name text NOT NULL COLLATE pg_catalog."C",
    owner uuid NOT NULL,
    ticket bigint NOT NULL,
    released boolean DEFAULT false NOT NULL,
    label text DEFAULT ''::text NOT NULL,
    deadline timestamp with time zone NOT NULL,
    listener text
)
WITH (fillfactor='50');
ALTER TABLE polylock.queue ALTER COLUMN ticket ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME polylock.queue_ticket_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE polylock.records (
    name text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    format smallint NOT NULL,
    token bigint NOT NULL,
    write_number bigint NOT NULL,
    value bytea NOT NULL,
    written timestamp with time zone NOT NULL
);
CREATE TABLE polylock.shared_claims (
    name text NOT NULL COLLATE pg_catalog."C",
    owner uuid NOT NULL,
    shares bigint NOT NULL,
    label text NOT NULL,
    token bigint,
    since timestamp with time zone,
    deadline timestamp with time zone NOT NULL,
    evicted boolean DEFAULT false NOT NULL
)
WITH (fillfactor='50');
INSERT INTO polylock.locks VALUES ('resumed.polylock-pause', NULL, '', 1799151285164648, '2027-01-05 12:14:45.164669+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('orders/42', NULL, '', 8000000000000002, '2027-01-05 12:14:44.515703+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('daily', NULL, '', 1799151286473714, '2027-01-05 12:14:46.473735+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('report', NULL, '', 1799151284648179, '2027-01-05 12:14:44.6482+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('yearly', NULL, '', 1799151284712882, '2027-01-05 12:14:44.712907+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('paused', NULL, '', 1799151286537676, '2027-01-05 12:14:46.537698+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('paused.polylock-pause', NULL, '', 1799151284905146, '2027-01-05 12:14:44.905199+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('resumed', NULL, '', 1799151286599147, '2027-01-05 12:14:46.599171+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('polylock.jobs', NULL, '', 1799151286762994, '2027-01-05 12:14:46.762996+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('backup', '3023d5b2-c031-73c6-1630-f5f27983f171', 'web-1', 8000000000000001, '2027-01-05 12:14:46.82206+00', '2027-01-05 12:20:16.82206+00', false, true, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.dff658324c99c7bf.polylock-pause', NULL, '', 1799151285133467, '2027-01-05 12:14:45.133492+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', NULL, '', 1799151286666300, '2027-01-05 12:14:46.666319+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('retried', NULL, '', 1799151286729193, '2027-01-05 12:14:46.729214+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('repeated', NULL, '', 1799151286761037, '2027-01-05 12:14:46.761052+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('cursor', NULL, '', 1799151286793932, '2027-01-05 12:14:46.793953+00', '1970-01-01 00:00:00+00', false, false, 0, '2027-01-05');
INSERT INTO polylock.locks VALUES ('catalog', '00000000-0000-0000-0000-000000000000', 'shared', 1799151289026398, '2027-01-05 12:14:48.926062+00', '2027-01-05 12:20:19.025529+00', false, false, 4, '2027-01-05');
INSERT INTO polylock.locks VALUES ('pool', '00000000-0000-0000-0000-000000000000', 'shared', 1799151289125083, '2027-01-05 12:14:49.125111+00', '2027-01-05 12:20:19.124412+00', false, false, 5, '2027-01-05');
INSERT INTO polylock.queue VALUES ('backup', '78190ce5-3032-b4ef-f7ca-0b05296091eb', 1, false, 'web-2', '2027-01-05 12:20:16.933581+00', 'polylock_0fc5a894099dca04f1ac89551feb7606');
INSERT INTO polylock.records VALUES ('report', 'once/v1', 1, 1799151284648179, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739393135313238343636322030207765622d312032', '2027-01-05 12:14:44.662885+00');
INSERT INTO polylock.records VALUES ('report', 'runs', 1, 1799151284648179, 4, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739393135313238343538370a6c697374656420313739393135313238343538340a617474656d70747320320a706175736573206f62657965640a646f6e652031373939313531323834363633207765622d310a72756e203137393931353132383436343920313420646f6e6520322031373939313531323834363438313739207765622d31203d76310a72756e2031373939313531323834353837203132206661696c65643a3320312031373939313531323834353833323137207765622d31203d7631', '2027-01-05 12:14:44.663602+00');
INSERT INTO polylock.records VALUES ('yearly', 'once', 1, 1799151284712882, 3, '\x706f6c796c6f636b2d6f6e63652031205554432031373938373631363030303030207765622d3120313739393135313238343733312031373938373631363030303030207765622d312031', '2027-01-05 12:14:44.731713+00');
INSERT INTO polylock.records VALUES ('yearly', 'runs', 1, 1799151284712882, 4, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739393135313238343731380a6c697374656420313739393135313238343731340a6d61726b656420313739393135313238343733310a6e65787420313833303239373630303030300a617474656d70747320310a72756c652040796561726c790a7a6f6e65205554430a706175736573206f62657965640a646f6e652031373939313531323834373331207765622d310a72756e203137393931353132383437313820313320646f6e6520312031373939313531323834373132383832207765622d312031373938373631363030303030', '2027-01-05 12:14:44.732339+00');
INSERT INTO polylock.records VALUES ('daily', 'once', 1, 1799151284778285, 3, '\x706f6c796c6f636b2d6f6e63652031205554432031373939313037323030303030207765622d3120313739393135313238343739372031373939313037323030303030207765622d312031', '2027-01-05 12:14:44.7981+00');
INSERT INTO polylock.records VALUES ('paused', 'once/v1', 1, 1799151284840435, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739393135313238343835382030207765622d312031', '2027-01-05 12:14:44.859276+00');
INSERT INTO polylock.records VALUES ('paused.polylock-pause', 'pause', 1, 1799151284905146, 1, '\x706f6c796c6f636b2d706175736520310a7374617465207061757365640a6279206f70730a73696e636520313739393135313238343930350a7772697474656e2031373939313531323834393035', '2027-01-05 12:14:44.906202+00');
INSERT INTO polylock.records VALUES ('resumed', 'once/v1', 1, 1799151284937050, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739393135313238343935352030207765622d312031', '2027-01-05 12:14:44.956184+00');
INSERT INTO polylock.records VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', 'once/v1', 1, 1799151285070256, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739393135313238353039302030207765622d312031', '2027-01-05 12:14:45.091597+00');
INSERT INTO polylock.records VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.dff658324c99c7bf.polylock-pause', 'pause', 1, 1799151285133467, 1, '\x706f6c796c6f636b2d706175736520310a7374617465207061757365640a6279206f70730a73696e636520313739393135313238353133330a7772697474656e20313739393135313238353133330a756e74696c2034393532373531323835313333', '2027-01-05 12:14:45.134685+00');
INSERT INTO polylock.records VALUES ('resumed.polylock-pause', 'pause', 1, 1799151285164648, 1, '\x706f6c796c6f636b2d706175736520310a737461746520726573756d65640a6279206f70730a73696e636520313739393135313238353030340a7772697474656e20313739393135313238353136350a756e74696c2031373939313531323835313635', '2027-01-05 12:14:45.166416+00');
INSERT INTO polylock.records VALUES ('retried', 'once/v1', 1, 1799151285194227, 2, '\x706f6c796c6f636b2d6f6e63652031202d202d202d202d2030207765622d312031', '2027-01-05 12:14:45.198998+00');
INSERT INTO polylock.records VALUES ('repeated', 'once', 1, 1799151286002549, 3, '\x706f6c796c6f636b2d6f6e63652031205554432031373939313531323836303030207765622d3120313739393135313238363031372031373939313531323836303030207765622d312031', '2027-01-05 12:14:46.01804+00');
INSERT INTO polylock.records VALUES ('daily', 'runs', 1, 1799151286473714, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739393135313238343738330a6d61726b656420313739393135313238343739370a6e65787420313739393139333630303030300a617474656d70747320310a72756c6520657665727920316461790a7a6f6e65205554430a706175736573206f62657965640a646f6e652031373939313531323834373938207765622d310a72756e203137393931353132383437383320313520646f6e6520312031373939313531323834373738323835207765622d312031373939313037323030303030', '2027-01-05 12:14:46.475734+00');
INSERT INTO polylock.records VALUES ('paused', 'runs', 1, 1799151286537676, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739393135313238343834350a617474656d70747320310a706175736573206f62657965640a646f6e652031373939313531323834383539207765622d310a72756e203137393931353132383438343520313420646f6e6520312031373939313531323834383430343335207765622d31203d7631', '2027-01-05 12:14:46.539394+00');
INSERT INTO polylock.records VALUES ('resumed', 'runs', 1, 1799151286599147, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739393135313238343934320a617474656d70747320310a706175736573206f62657965640a646f6e652031373939313531323834393536207765622d310a72756e203137393931353132383439343220313420646f6e6520312031373939313531323834393337303530207765622d31203d7631', '2027-01-05 12:14:46.600888+00');
INSERT INTO polylock.records VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', 'runs', 1, 1799151286666300, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739393135313238353037360a617474656d70747320310a706175736573206f62657965640a646f6e652031373939313531323835303931207765622d310a72756e203137393931353132383530373620313520646f6e6520312031373939313531323835303730323536207765622d31203d7631', '2027-01-05 12:14:46.667974+00');
INSERT INTO polylock.records VALUES ('retried', 'runs', 1, 1799151286729193, 1, '\x706f6c796c6f636b2d72756e7320310a7374617465206475650a73696e636520313739393135313238353139380a617474656d70747320310a726574727920333135333630303030303030300a706175736573206f62657965640a72756e2031373939313531323835313938203130206661696c65643a3320312031373939313531323835313934323237207765622d31203d7631', '2027-01-05 12:14:46.730724+00');
INSERT INTO polylock.records VALUES ('repeated', 'runs', 1, 1799151286761037, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a6d61726b656420313739393135313238363031370a617474656d70747320310a7a6f6e65205554430a74696d6572206f776e0a706175736573206f62657965640a646f6e652031373939313531323836303138207765622d310a72756e203137393931353132383630303420313420646f6e6520312031373939313531323836303032353439207765622d312031373939313531323836303030', '2027-01-05 12:14:46.762572+00');
INSERT INTO polylock.records VALUES ('polylock.jobs', 'jobs/0', 1, 1799151286762994, 1, '\x706f6c796c6f636b2d6a6f627320310a31373939313531323834353834207265706f72740a3137393931353132383437313420796561726c79', '2027-01-05 12:14:46.763996+00');
INSERT INTO polylock.records VALUES ('cursor', '', 1, 1799151286793932, 1, '\x6669727374', '2027-01-05 12:14:46.794991+00');
INSERT INTO polylock.shared_claims VALUES ('catalog', '2273b7e2-62d3-36a9-1ddc-a99cef5c0b6a', 1, 'web-1', 1799151288925991, '2027-01-05 12:14:48.926062+00', '2027-01-05 12:20:18.924896+00', false);
INSERT INTO polylock.shared_claims VALUES ('catalog', '296d42bd-d318-a271-68f9-7de4d8037a4a', 1, 'web-2', 1799151289026398, '2027-01-05 12:14:49.02643+00', '2027-01-05 12:20:19.025529+00', false);
INSERT INTO polylock.shared_claims VALUES ('pool', '05cb7d85-79a1-7740-0444-3b8dfc27d2dc', 2147483648, 'web-1', 1799151289125083, '2027-01-05 12:14:49.125111+00', '2027-01-05 12:20:19.124412+00', false);
SELECT pg_catalog.setval('polylock.queue_ticket_seq', 5, true);
ALTER TABLE ONLY polylock.fences
    ADD CONSTRAINT fences_pkey PRIMARY KEY (name);
ALTER TABLE ONLY polylock.locks
    ADD CONSTRAINT locks_pkey PRIMARY KEY (name);
ALTER TABLE ONLY polylock.queue
    ADD CONSTRAINT queue_pkey PRIMARY KEY (name, owner);
ALTER TABLE ONLY polylock.records
    ADD CONSTRAINT records_pkey PRIMARY KEY (name, key);
ALTER TABLE ONLY polylock.shared_claims
    ADD CONSTRAINT shared_claims_pkey PRIMARY KEY (name, owner);
CREATE INDEX fences_used ON polylock.fences USING btree (used);
CREATE INDEX locks_used ON polylock.locks USING btree (used);
CREATE INDEX queue_ticket ON polylock.queue USING btree (name, ticket) WHERE (NOT released);
CREATE INDEX records_written ON polylock.records USING btree (written);
