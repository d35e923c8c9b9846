-- Returns the name and value of each connection limit, and how many connections count against it.
SELECT 'max_connections',
    current_setting('max_connections')::bigint - current_setting('superuser_reserved_connections')::bigint
        - coalesce(current_setting('reserved_connections', true)::bigint, 0),
    (SELECT count(*) FROM pg_stat_activity WHERE datid IS NOT NULL AND usesysid IS NOT NULL)
UNION ALL
SELECT format('the CONNECTION LIMIT of the role %I', rolname), rolconnlimit,
    (SELECT count(*) FROM pg_stat_activity WHERE usesysid = pg_roles.oid)
FROM pg_roles WHERE rolname = session_user
UNION ALL
SELECT format('the CONNECTION LIMIT of the database %I', datname), datconnlimit,
    (SELECT count(*) FROM pg_stat_activity WHERE datid = pg_database.oid)
FROM pg_database WHERE datname = current_database()
