-- Returns a row if a table has an unexpected unique key, or an engine without transactions.
SELECT 0 FROM information_schema.statistics
WHERE table_schema = DATABASE() AND table_name = '?' AND non_unique = 0
HAVING GROUP_CONCAT(column_name, COALESCE(sub_part, '') ORDER BY seq_in_index) <> '?'
    OR COUNT(DISTINCT index_name) > 1
UNION ALL
SELECT 0 FROM information_schema.tables
WHERE table_schema = DATABASE() AND table_name = '?' AND engine <> 'InnoDB'
