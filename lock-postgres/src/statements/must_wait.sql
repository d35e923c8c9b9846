-- Returns a row if a claim is in the queue of a lock that somebody else holds. A hand-over removes the claim from the
-- queue. The columns are those of `Place`. The claims ahead matter only while the holder is new.
SELECT
    (extract(epoch FROM clock_timestamp() - locks.since) * 1000000)::bigint,
    CASE WHEN locks.since < clock_timestamp() - interval '2 s' THEN 0 ELSE (
        SELECT count(*) FROM (
            SELECT FROM polylock.queue
            WHERE name = mine.name AND NOT released AND ticket > locks.served AND ticket < mine.ticket LIMIT 50
        ) AS ahead
    ) END
FROM polylock.queue AS mine JOIN polylock.locks USING (name)
WHERE name = ? AND mine.owner = ? AND NOT mine.released
    AND mine.deadline > clock_timestamp() AND locks.deadline > clock_timestamp()
