-- Returns the ID and the process of each transaction that may have locked polylock's rows, and is not itself blocked.
SELECT DISTINCT virtualtransaction, pid FROM pg_locks
JOIN pg_class ON pg_class.oid = relation JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND nspname = ? AND relname IN ('locks', 'queue', 'records', 'shared_claims')
    AND mode NOT IN ('AccessShareLock', 'ShareUpdateExclusiveLock')
    AND virtualtransaction NOT IN (SELECT virtualtransaction FROM pg_locks WHERE NOT granted)
