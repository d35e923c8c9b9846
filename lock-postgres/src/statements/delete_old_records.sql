-- Deletes records that nobody has written for a long time.
--
-- This uses `statement_timestamp()`, because the volatile `clock_timestamp()` would prevent an index scan. ORDER BY
-- keeps the planner from choosing a sequential scan in the hope of early matches.
DELETE FROM polylock.records WHERE (name, key) IN (
    SELECT name, key FROM polylock.records
    WHERE written < statement_timestamp() - ?
    ORDER BY written LIMIT ? FOR UPDATE SKIP LOCKED
)
