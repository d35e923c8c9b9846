-- last token of orders/42: 8000000000000002
-- last token of backup: 8000000000000001
-- last token of report: 1798696428252197
-- last token of catalog: 1798696434033609
-- last token of pool: 1798696434146190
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
    -- Each statement has to see what others have committed before it.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    PERFORM set_config('lock_timeout', '1s', true);

    -- Most locks are free, and nobody waits for them.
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

    INSERT INTO polylock.locks (name, owner, label, token, since, deadline)
    VALUES (lock_name, me, my_label, polylock.next_token(0), clock_timestamp(), clock_timestamp() + lease)
    -- Naming the column makes this statement fail while the primary key is missing, as during a restore.
    ON CONFLICT (name) DO NOTHING
    RETURNING token INTO my_token;
    IF FOUND THEN
        is_new = true;
        RETURN;
    END IF;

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

    IF lock.owner = me AND lock.deadline > clock_timestamp() THEN
        UPDATE polylock.locks SET deadline = clock_timestamp() + lease WHERE name = lock_name;
        my_token = lock.token;
        RETURN;
    END IF;

    free_in = polylock.microseconds_until(lock.deadline);
    IF NOT waits AND free_in > 0 THEN
        -- Another claim was faster.
        RETURN;
    END IF;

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
        -- Tickets begin again at 1 after a logical replication, which does not copy sequences.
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
            -- Transactions with a NOTIFY commit one after the other, so this one has nothing else to write.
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
    -- Each statement has to see what others have committed before it.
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

    -- Every new claim goes through the queue, so that it overtakes nobody.
    IF my_token IS NULL THEN
        INSERT INTO polylock.queue AS mine (name, owner, label, deadline, listener)
        VALUES (lock_name, me, my_label, my_deadline, my_listener)
        ON CONFLICT (name, owner) DO UPDATE SET deadline = my_deadline, listener = my_listener
        WHERE NOT mine.released
        RETURNING ticket INTO my_ticket;
        IF NOT FOUND THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = 'this claim was released';
        END IF;
        -- Tickets begin again at 1 after a logical replication, which does not copy sequences.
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
        -- Transactions with a NOTIFY commit one after the other, so this one has nothing else to write.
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
    sharers CONSTANT uuid = '00000000-0000-0000-0000-000000000000';
    free bigint;
    holders record;
    next record;
BEGIN
    IF lock.owner <> sharers THEN
        -- An exclusive claim holds the lock.
        RETURN;
    END IF;

    SELECT 4294967296 - coalesce(sum(shares), 0) INTO free
    FROM polylock.shared_claims WHERE name = lock.name AND token IS NOT NULL;
    LOOP
        SELECT owner, ticket, listener INTO next FROM polylock.queue
        WHERE name = lock.name AND NOT released AND ticket > lock.served
        ORDER BY ticket LIMIT 1;
        EXIT WHEN NOT FOUND;

        -- An exclusive claim has no such row.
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
        SELECT * INTO next FROM polylock.hand_over(lock);
        IF next.owner = me THEN
            -- The exclusive claim in front of this one has expired just now.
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
    -- Claims with smaller tickets have left the queue. The index may still contain them, so the search begins
    -- behind them.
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

    -- Those in front of it have expired.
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

    -- `hand_over` gives the whole lock to the first claim in the queue, even if that asks only for a part.
    IF lock.owner <> sharers THEN
        UPDATE polylock.shared_claims SET token = lock.token, since = lock.since, deadline = lock.deadline
        WHERE name = lock_name AND owner = lock.owner;
        IF FOUND THEN
            lock.owner = sharers;
        END IF;
    END IF;

    -- Whoever evicts the holder of the row evicts all for whom it stands.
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
    -- Each statement has to see what others have committed before it.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    PERFORM set_config('lock_timeout', '1s', true);

    -- Nobody waits for most locks.
    UPDATE polylock.locks SET owner = NULL, label = '', deadline = 'epoch'
    WHERE name = lock_name AND owner = me AND deadline > clock_timestamp() AND NOT queued AND NOT unanswered;
    removed = FOUND;
    IF removed THEN
        -- If a crash loses this, the lock ends with its lease. The next grant waits for the disk, and so for this, too.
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
        -- The row makes a request to acquire fail that arrives later.
        DELETE FROM polylock.queue WHERE name = lock_name AND released AND deadline <= clock_timestamp();
        INSERT INTO polylock.queue (name, owner, released, deadline)
        VALUES (lock_name, me, true, clock_timestamp() + interval '5 minutes')
        ON CONFLICT (name, owner) DO UPDATE SET released = true, deadline = excluded.deadline;
    END IF;

    IF lock.owner = me OR lock.deadline <= clock_timestamp() THEN
        SELECT * INTO next FROM polylock.hand_over(lock);
        IF next.listener IS NOT NULL THEN
            -- Transactions with a NOTIFY commit one after the other, so this one has nothing else to write.
            COMMIT;
            PERFORM pg_notify(next.listener, concat_ws(' ', next.owner, next.ticket, next.token));
        END IF;
    ELSIF removed AND lock.owner = '00000000-0000-0000-0000-000000000000' THEN
        -- The lock is shared, and the next claim may fit beside its holders. No claim has this ticket, so it asks again.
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
    -- Each statement has to see what others have committed before it.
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
        -- The row makes a request to acquire fail that arrives later.
        INSERT INTO polylock.queue (name, owner, released, deadline)
        VALUES (lock_name, me, true, clock_timestamp() + interval '5 minutes')
        ON CONFLICT (name, owner) DO UPDATE SET deadline = excluded.deadline;
    END IF;

    SELECT * INTO admitted FROM polylock.admit(lock, me);
    IF admitted.channels IS NOT NULL THEN
        -- Transactions with a NOTIFY commit one after the other, so this one has nothing else to write.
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
    -- Each statement has to see what others have committed before it.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    PERFORM set_config('lock_timeout', '1s', true);

    -- The claim holds the lock until this transaction ends.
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
        -- An earlier request has written it.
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
INSERT INTO polylock.locks VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', NULL, '', 1798696428880768, '2026-12-31 05:53:48.880799+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('orders/42', NULL, '', 8000000000000002, '2026-12-31 05:53:48.065504+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('report', NULL, '', 1798696428252197, '2026-12-31 05:53:48.252233+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('yearly', NULL, '', 1798696428352709, '2026-12-31 05:53:48.352751+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('paused.polylock-pause', NULL, '', 1798696428560067, '2026-12-31 05:53:48.56013+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('polylock.jobs', NULL, '', 1798696430481910, '2026-12-31 05:53:50.481915+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('backup', '36bdc7d8-4223-4949-c68a-e253d6a90058', 'web-1', 8000000000000001, '2026-12-31 05:53:50.801353+00', '2026-12-31 05:59:20.801353+00', false, true, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('paused', NULL, '', 1798696428618992, '2026-12-31 05:53:48.619022+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.dff658324c99c7bf.polylock-pause', NULL, '', 1798696428805772, '2026-12-31 05:53:48.805807+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('resumed', NULL, '', 1798696429108194, '2026-12-31 05:53:49.108225+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('resumed.polylock-pause', NULL, '', 1798696429177691, '2026-12-31 05:53:49.177722+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('retried', NULL, '', 1798696429323461, '2026-12-31 05:53:49.323486+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('repeated', NULL, '', 1798696430478279, '2026-12-31 05:53:50.478314+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('cursor', NULL, '', 1798696430713558, '2026-12-31 05:53:50.713597+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('polylock.unnamed', NULL, '', 1798696430729236, '2026-12-31 05:53:50.729242+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-31');
INSERT INTO polylock.locks VALUES ('catalog', '00000000-0000-0000-0000-000000000000', 'shared', 1798696434033609, '2026-12-31 05:53:53.908259+00', '2026-12-31 05:59:24.032242+00', false, false, 4, '2026-12-31');
INSERT INTO polylock.locks VALUES ('pool', '00000000-0000-0000-0000-000000000000', 'shared', 1798696434146190, '2026-12-31 05:53:54.146241+00', '2026-12-31 05:59:24.144845+00', false, false, 5, '2026-12-31');
INSERT INTO polylock.queue VALUES ('backup', '82338aa2-b9b2-fee6-1fcb-54da74d0c8d0', 1, false, 'web-2', '2026-12-31 05:59:20.922756+00', 'polylock_f02271066d5a7132dbca7a56fe827399');
INSERT INTO polylock.records VALUES ('report', 'once/v1', 1, 1798696428252197, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739383639363432383238372030207765622d312032', '2026-12-31 05:53:48.288892+00');
INSERT INTO polylock.records VALUES ('report', 'runs', 1, 1798696428252197, 4, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739383639363432383134340a6c697374656420313739383639363432383133390a617474656d70747320320a706175736573206f62657965640a646f6e652031373938363936343238323839207765622d310a72756e203137393836393634323832353620333320646f6e6520322031373938363936343238323532313937207765622d31203d76310a72756e2031373938363936343238313434203339206661696c65643a3320312031373938363936343238313333373036207765622d31203d7631', '2026-12-31 05:53:48.289979+00');
INSERT INTO polylock.records VALUES ('yearly', 'once', 1, 1798696428352709, 3, '\x706f6c796c6f636b2d6f6e63652031205554432031373637323235363030303030207765622d3120313739383639363432383339332031373637323235363030303030207765622d312031', '2026-12-31 05:53:48.395159+00');
INSERT INTO polylock.records VALUES ('yearly', 'runs', 1, 1798696428352709, 4, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739383639363432383336350a6c697374656420313739383639363432383335390a6d61726b656420313739383639363432383339330a6e65787420313739383736313630303030300a617474656d70747320310a72756c652040796561726c790a7a6f6e65205554430a706175736573206f62657965640a646f6e652031373938363936343238333935207765622d310a72756e203137393836393634323833363520333020646f6e6520312031373938363936343238333532373039207765622d312031373637323235363030303030', '2026-12-31 05:53:48.398315+00');
INSERT INTO polylock.records VALUES ('paused', 'once/v1', 1, 1798696428449811, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739383639363432383439342030207765622d312031', '2026-12-31 05:53:48.495552+00');
INSERT INTO polylock.records VALUES ('paused.polylock-pause', 'pause', 1, 1798696428560067, 1, '\x706f6c796c6f636b2d706175736520310a7374617465207061757365640a6279206f70730a73696e636520313739383639363432383536310a7772697474656e2031373938363936343238353631', '2026-12-31 05:53:48.562594+00');
INSERT INTO polylock.records VALUES ('paused', 'runs', 1, 1798696428618992, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739383639363432383435390a617474656d70747320310a706175736573206f62657965640a646f6e652031373938363936343238343935207765622d310a72756e203137393836393634323834353920333620646f6e6520312031373938363936343238343439383131207765622d31203d7631', '2026-12-31 05:53:48.621739+00');
INSERT INTO polylock.records VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', 'once/v1', 1, 1798696428690213, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739383639363432383733322030207765622d312031', '2026-12-31 05:53:48.733878+00');
INSERT INTO polylock.records VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx.dff658324c99c7bf.polylock-pause', 'pause', 1, 1798696428805772, 1, '\x706f6c796c6f636b2d706175736520310a7374617465207061757365640a6279206f70730a73696e636520313739383639363432383830360a7772697474656e20313739383639363432383830360a756e74696c2034393532323936343238383036', '2026-12-31 05:53:48.809657+00');
INSERT INTO polylock.records VALUES ('xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx', 'runs', 1, 1798696428880768, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739383639363432383730340a617474656d70747320310a706175736573206f62657965640a646f6e652031373938363936343238373334207765622d310a72756e203137393836393634323837303420333020646f6e6520312031373938363936343238363930323133207765622d31203d7631', '2026-12-31 05:53:48.884888+00');
INSERT INTO polylock.records VALUES ('resumed', 'once/v1', 1, 1798696428941614, 3, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739383639363432383938382030207765622d312031', '2026-12-31 05:53:48.989503+00');
INSERT INTO polylock.records VALUES ('resumed', 'runs', 1, 1798696429108194, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a73696e636520313739383639363432383935360a617474656d70747320310a706175736573206f62657965640a646f6e652031373938363936343238393839207765622d310a72756e203137393836393634323839353620333320646f6e6520312031373938363936343238393431363134207765622d31203d7631', '2026-12-31 05:53:49.112957+00');
INSERT INTO polylock.records VALUES ('resumed.polylock-pause', 'pause', 1, 1798696429177691, 1, '\x706f6c796c6f636b2d706175736520310a737461746520726573756d65640a6279206f70730a73696e636520313739383639363432393035320a7772697474656e20313739383639363432393137380a756e74696c2031373938363936343239313738', '2026-12-31 05:53:49.180769+00');
INSERT INTO polylock.records VALUES ('retried', 'once/v1', 1, 1798696429236398, 2, '\x706f6c796c6f636b2d6f6e63652031202d202d202d202d2030207765622d312031', '2026-12-31 05:53:49.248712+00');
INSERT INTO polylock.records VALUES ('retried', 'runs', 1, 1798696429323461, 1, '\x706f6c796c6f636b2d72756e7320310a7374617465206475650a73696e636520313739383639363432393234370a617474656d70747320310a726574727920333135333630303030303030300a706175736573206f62657965640a72756e2031373938363936343239323437203232206661696c65643a3320312031373938363936343239323336333938207765622d31203d7631', '2026-12-31 05:53:49.32603+00');
INSERT INTO polylock.records VALUES ('repeated', 'once', 1, 1798696430003395, 3, '\x706f6c796c6f636b2d6f6e63652031205554432031373938363936343330303030207765622d3120313739383639363433303034312031373938363936343330303030207765622d312031', '2026-12-31 05:53:50.042293+00');
INSERT INTO polylock.records VALUES ('repeated', 'runs', 1, 1798696430478279, 1, '\x706f6c796c6f636b2d72756e7320310a737461746520646f6e650a6d61726b656420313739383639363433303034310a617474656d70747320310a7a6f6e65205554430a74696d6572206f776e0a706175736573206f62657965640a646f6e652031373938363936343330303432207765622d310a72756e203137393836393634333030303520333720646f6e6520312031373938363936343330303033333935207765622d312031373938363936343330303030', '2026-12-31 05:53:50.481211+00');
INSERT INTO polylock.records VALUES ('polylock.jobs', 'jobs/0', 1, 1798696430481910, 1, '\x706f6c796c6f636b2d6a6f627320310a31373938363936343238313339207265706f72740a3137393836393634323833353920796561726c79', '2026-12-31 05:53:50.483598+00');
INSERT INTO polylock.records VALUES ('cursor', '', 1, 1798696430713558, 1, '\x6669727374', '2026-12-31 05:53:50.721504+00');
INSERT INTO polylock.records VALUES ('cursor', 'copied', 1, 1798696430713558, 2, '\x6669727374', '2026-12-31 05:53:50.72496+00');
INSERT INTO polylock.shared_claims VALUES ('catalog', 'b5b12038-ee75-d520-70c3-96ca0289c35e', 1, 'web-1', 1798696433908211, '2026-12-31 05:53:53.908259+00', '2026-12-31 05:59:23.90654+00', false);
INSERT INTO polylock.shared_claims VALUES ('catalog', 'fbe941e9-65b1-a46b-8103-2fa3180c1c79', 1, 'web-2', 1798696434033609, '2026-12-31 05:53:54.033664+00', '2026-12-31 05:59:24.032242+00', false);
INSERT INTO polylock.shared_claims VALUES ('pool', '072e2766-76e5-bb20-bc6c-06a47a04ba34', 2147483648, 'web-1', 1798696434146190, '2026-12-31 05:53:54.146241+00', '2026-12-31 05:59:24.144845+00', false);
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
