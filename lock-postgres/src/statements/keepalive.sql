-- Makes the server end this session about 25 seconds after the client has become unreachable, instead of two hours.
-- Keepalive probes cover an idle session, and `tcp_user_timeout` one with an unacknowledged reply or notification.
--
-- This also unlocks the rows of a prepared statement whose commit, which is a separate message, was lost.
SELECT set_config(name, wanted.value, false)
FROM (VALUES
    ('tcp_keepalives_idle', '10'),
    ('tcp_keepalives_interval', '5'),
    ('tcp_keepalives_count', '3'),
    ('tcp_user_timeout', '25000')
) AS wanted (name, value) JOIN pg_settings USING (name)
-- The URL's `options` take precedence.
WHERE source <> 'client'
    -- PgBouncer sets the client's name with SET, so this excludes its sessions, which other clients will get.
    AND (SELECT source FROM pg_settings WHERE name = 'application_name') = 'client'
