-- Returns a row if a claim is in the queue of a lock that somebody else holds. A hand-over removes the claim from the
-- queue.
SELECT 1 FROM `polylock_queue` AS mine JOIN `polylock` AS holder USING (name)
WHERE name = ? AND mine.owner = ? AND mine.deadline > UTC_TIMESTAMP(6) AND holder.deadline > UTC_TIMESTAMP(6)
