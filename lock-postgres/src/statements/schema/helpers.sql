-- Returns the fencing token after `last`. A token is at least the current time in microseconds, so tokens grow even if
-- the table was lost or restored from a backup.
CREATE OR REPLACE FUNCTION polylock.next_token(last bigint) RETURNS bigint LANGUAGE sql AS $$
    SELECT greatest(last + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
$$;

CREATE OR REPLACE FUNCTION polylock.microseconds_until(moment timestamptz) RETURNS bigint LANGUAGE sql AS $$
    SELECT (extract(epoch FROM moment - clock_timestamp()) * 1000000)::bigint
$$;
