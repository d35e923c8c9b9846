-- last token of orders/42: 8000000000000002
-- last token of report: 1798279364423058
-- last token of backup: 8000000000000001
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
    ON CONFLICT DO NOTHING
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
INSERT INTO polylock.locks VALUES ('orders/42', NULL, '', 8000000000000002, '2026-12-26 10:02:44.270516+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-26');
INSERT INTO polylock.locks VALUES ('report', NULL, '', 1798279364423058, '2026-12-26 10:02:44.423106+00', '1970-01-01 00:00:00+00', false, false, 0, '2026-12-26');
INSERT INTO polylock.locks VALUES ('backup', '5d4ab45c-7325-e0ea-4ebb-8cd886edb43f', 'web-1', 8000000000000001, '2026-12-26 10:02:44.576715+00', '2026-12-26 10:03:34.076715+00', false, true, 0, '2026-12-26');
INSERT INTO polylock.queue VALUES ('backup', '2783f1a2-0c88-f6d1-5e39-a9c506c03ef8', 1, false, 'web-2', '2026-12-26 10:03:17.702047+00', 'polylock_2e53538ba26f061f56b21f4a65afa387');
INSERT INTO polylock.records VALUES ('report', 'once/v1', 1, 1798279364423058, 2, '\x706f6c796c6f636b2d6f6e63652031202d2030207765622d3120313739383237393336343439392030207765622d312031', '2026-12-26 10:02:44.500658+00');
SELECT pg_catalog.setval('polylock.queue_ticket_seq', 2, true);
ALTER TABLE ONLY polylock.fences
    ADD CONSTRAINT fences_pkey PRIMARY KEY (name);
ALTER TABLE ONLY polylock.locks
    ADD CONSTRAINT locks_pkey PRIMARY KEY (name);
ALTER TABLE ONLY polylock.queue
    ADD CONSTRAINT queue_pkey PRIMARY KEY (name, owner);
ALTER TABLE ONLY polylock.records
    ADD CONSTRAINT records_pkey PRIMARY KEY (name, key);
CREATE INDEX fences_used ON polylock.fences USING btree (used);
CREATE INDEX locks_used ON polylock.locks USING btree (used);
CREATE INDEX queue_ticket ON polylock.queue USING btree (name, ticket) WHERE (NOT released);
CREATE INDEX records_written ON polylock.records USING btree (written);
