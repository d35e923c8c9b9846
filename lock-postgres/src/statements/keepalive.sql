-- Makes the server end this session about 25 seconds after the client has become unreachable, instead of two hours.
-- Keepalive probes cover an idle session, and `tcp_user_timeout` one with an unacknowledged reply or notification.
--
-- This also unlocks the rows of a prepared statement whose commit, which is a separate message, was lost.
SELECT set_config(name, value::text, false)
FROM (VALUES
    ('tcp_keepalives_idle', 10),
    ('tcp_keepalives_interval', 5),
    ('tcp_keepalives_count', 3),
    ('tcp_user_timeout', 25000)
) AS wanted (name, value)
WHERE current_setting(name)::int NOT BETWEEN 1 AND value
    -- This returns the name with which the session logged in. The sessions of PgBouncer, which other clients will get,
    -- have none. `pg_settings` would tell the same, but some users may not read it.
    AND set_config('application_name', NULL, true) <> ''
