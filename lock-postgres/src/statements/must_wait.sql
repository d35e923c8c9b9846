-- Returns a row if a claim is in the queue of a lock that somebody else holds. A hand-over removes the claim from the
-- queue.
SELECT 1 FROM polylock.queue AS mine JOIN polylock.locks USING (name)
WHERE name = ? AND mine.owner = ? AND NOT mine.released
    AND mine.deadline > clock_timestamp() AND locks.deadline > clock_timestamp()
