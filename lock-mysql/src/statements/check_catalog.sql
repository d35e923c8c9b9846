-- Returns a row if a table has an unsafe key, or an engine without transactions.
? -- `unsafe_keys.sql`
UNION ALL
SELECT 0 FROM information_schema.tables
WHERE table_schema = DATABASE() AND table_name = '?' AND engine <> 'InnoDB'
