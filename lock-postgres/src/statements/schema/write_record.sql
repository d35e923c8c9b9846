-- Writes a record if the claim holds the lock under this token, and the record's version allows it, as
-- `RecordWrite::decide` says. Returns `created`, `written`, `changed` or `not held`. A record with a larger token
-- counts as `changed`, and the client replaces it with a separate statement.
CREATE OR REPLACE PROCEDURE polylock.write_record(
    lock_name text,
    me uuid,                    -- the owner of the claim
    record_key text,
    new_value bytea,
    new_token bigint,           -- the new version is (new_token, new_write)
    new_write bigint,
    expected_token bigint,      -- the version that the record must have, or NULL
    expected_write bigint,
    OUT outcome text,
    OUT present_format smallint -- the format of the record, or NULL if there is none
) LANGUAGE plpgsql AS $$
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
