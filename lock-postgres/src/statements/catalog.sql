-- Lists the schema, its tables and unique keys with their columns, and its routines with their parameters. A table has a
-- second row if this user may clean it up.
--
-- This reads the catalog tables directly, because functions such as `to_regclass` use a cache that may not yet reflect
-- another client's changes.
WITH ours AS (SELECT oid FROM pg_namespace WHERE nspname = ?),
    relations AS (SELECT pg_class.oid, relname FROM pg_class JOIN ours ON relnamespace = ours.oid WHERE relname IN (?))
SELECT 'schema', '', '', '' FROM ours
UNION ALL
SELECT
    'table',
    relname::text,
    array_to_string(ARRAY(
        SELECT attname FROM pg_attribute
        WHERE attrelid = relations.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum
    ), ' '),
    coalesce(obj_description(relations.oid, 'pg_class'), '')
FROM relations
UNION ALL
SELECT 'cleanable', relname::text, '', '' FROM relations
WHERE has_table_privilege(oid, 'SELECT') AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')
UNION ALL (
    SELECT
        'key',
        relations.relname::text,
        array_to_string(ARRAY(
            SELECT attname FROM pg_attribute
            WHERE attrelid = indrelid AND attnum = ANY (indkey[0:indnkeyatts - 1]) ORDER BY attnum
        ), ', '),
        (SELECT quote_ident(relname) FROM pg_class WHERE pg_class.oid = indexrelid)
    FROM relations JOIN pg_index ON indrelid = relations.oid
    WHERE indisunique AND indisvalid AND indimmediate AND indpred IS NULL AND indexprs IS NULL
    ORDER BY indisprimary DESC
)
UNION ALL
SELECT 'routine', proname::text, coalesce(array_to_string(proargnames, ' '), ''), ''
FROM pg_proc JOIN ours ON pronamespace = ours.oid WHERE proname IN (?)
