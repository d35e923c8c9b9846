-- Returns a row if a claim is in the queue of a lock that somebody else holds. A hand-over removes the claim from the
-- queue. The columns are those of `Place`. The claims ahead matter only while the holder is new.
--
-- The fencing token is the time of the grant in microseconds, unless the clock was set back.
SELECT
    TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) - CAST(holder.fence AS SIGNED),
    IF(
        holder.fence + 2000000 < TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)),
        0,
        (SELECT COUNT(*) FROM `polylock_queue` WHERE name = mine.name AND ticket < mine.ticket)
    )
FROM `polylock_queue` AS mine JOIN `polylock` AS holder USING (name)
WHERE name = ? AND mine.owner = ? AND mine.deadline > UTC_TIMESTAMP(6) AND holder.deadline > UTC_TIMESTAMP(6)
