-- Deletes free locks that nobody has acquired for some days, and the expired rows of their queues. The next token of a
-- lock without a row is the clock in microseconds, so the clock must have passed its last token by as many days.
WITH unused AS (
    SELECT name FROM polylock.locks
    WHERE used < current_date - ? AND deadline <= statement_timestamp()
        AND token < polylock.next_token(0) - ? * 86400000000
        -- With NOT EXISTS, the server might read all old rows before it applies the limit.
        AND (SELECT count(*) = 0 FROM polylock.queue WHERE name = locks.name AND deadline > statement_timestamp())
    ORDER BY used LIMIT ? FOR UPDATE SKIP LOCKED
), waited AS (
    DELETE FROM polylock.queue USING unused WHERE queue.name = unused.name AND deadline <= statement_timestamp()
)
DELETE FROM polylock.locks USING unused WHERE locks.name = unused.name;
