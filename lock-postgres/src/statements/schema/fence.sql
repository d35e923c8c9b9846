-- Makes a transaction fail if a later holder of the lock has written. The row in `fences` stays locked until the
-- transaction ends, so a later holder that calls this function has to wait.
CREATE OR REPLACE FUNCTION polylock.fence(lock_name text, fencing_token bigint) RETURNS void LANGUAGE plpgsql AS $$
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
