-- Deletes free locks that have been unused for the given number of days, and their expired queue entries. The next
-- token of a deleted lock comes from the server's clock, so the last token must also be that many days in the past.
WITH unused AS (
    SELECT name FROM polylock.locks
    WHERE used < current_date - ? AND deadline <= statement_timestamp()
        AND token < polylock.next_token(0) - ? * 86400000000
        -- Count the waiters instead of using NOT EXISTS, with which the server might read all old rows before it
        -- applies the limit.
        AND (SELECT count(*) = 0 FROM polylock.queue WHERE name = locks.name AND deadline > statement_timestamp())
    ORDER BY used LIMIT ? FOR UPDATE SKIP LOCKED
), waited AS (
    DELETE FROM polylock.queue USING unused WHERE queue.name = unused.name AND deadline <= statement_timestamp()
)
DELETE FROM polylock.locks USING unused WHERE locks.name = unused.name;
