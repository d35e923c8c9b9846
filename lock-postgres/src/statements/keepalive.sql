-- Makes the server end this session about 25 seconds after the client has become unreachable, instead of two hours.
-- Keepalive probes cover an idle session. `tcp_user_timeout` covers a reply or notification that is never acknowledged.
--
-- A prepared statement commits only when a separate message arrives. If that message is lost, ending the session also
-- unlocks the statement's rows.
SELECT set_config(name, value::text, false)
FROM (VALUES
    ('tcp_keepalives_idle', 10),
    ('tcp_keepalives_interval', 5),
    ('tcp_keepalives_count', 3),
    ('tcp_user_timeout', 25000)
) AS wanted (name, value)
WHERE current_setting(name)::int NOT BETWEEN 1 AND value
    -- Skip the sessions of PgBouncer, which other clients will reuse. Resetting `application_name` returns the name
    -- that the session logged in with, and PgBouncer logs in without a name. `pg_settings` has the same information,
    -- but some users may not read it.
    AND set_config('application_name', NULL, true) <> ''
