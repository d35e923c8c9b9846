-- Returns a row if polylock cannot rely on the unique keys of a table.
--
-- One unique key must consist of the columns of the original primary key. No unique key may make two different rows
-- collide, because an INSERT would then skip the new row, or update the row of another lock.
SELECT 0 FROM (
    SELECT
        GROUP_CONCAT(column_name, COALESCE(CONCAT('/', sub_part), '') ORDER BY seq_in_index) AS parts,
        SUM((sub_part IS NULL AND FIND_IN_SET(column_name, '?')) IS TRUE) AS original_parts
    FROM information_schema.statistics
    WHERE table_schema = DATABASE() AND table_name = '?' AND non_unique = 0
    GROUP BY index_name
) AS unique_keys
HAVING NOT MAX(parts = '?') OR NOT MIN(
    -- A key is harmless if it contains the whole original key, or a column that polylock never writes and that gets a
    -- new value or NULL in each row.
    original_parts = ? OR EXISTS (
        SELECT 0 FROM information_schema.columns
        WHERE table_schema = DATABASE() AND table_name = '?'
            AND FIND_IN_SET(column_name, parts) AND NOT FIND_IN_SET(column_name, '?')
            AND (
                extra LIKE '%auto_increment%'
                OR column_default IN ('uuid()', 'uuid_short()', 'uuid_to_bin(uuid())')
                OR is_nullable = 'YES' AND COALESCE(column_default, 'NULL') = 'NULL' AND extra IN ('', 'INVISIBLE')
            )
    )
)
