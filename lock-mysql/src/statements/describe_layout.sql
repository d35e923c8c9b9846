-- Returns the engine, the columns and the indexes of a table that polylock has created, and whether a key is unsafe.
SELECT
    engine,
    (SELECT GROUP_CONCAT(column_name) FROM information_schema.columns
        WHERE table_schema = DATABASE() AND table_name = '?'),
    (SELECT GROUP_CONCAT(index_name) FROM information_schema.statistics
        WHERE table_schema = DATABASE() AND table_name = '?'),
    EXISTS (?) -- `unsafe_keys.sql`
FROM information_schema.tables
WHERE table_schema = DATABASE() AND table_name = '?' AND table_comment IN ('polylock', 'polylock, format 2')
