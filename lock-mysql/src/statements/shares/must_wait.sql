-- Continues `../must_wait.sql` for a shared claim, which has to wait only if the holder is exclusive, another claim is
-- ahead in the queue, or too few shares are free.
AND (
    holder.owner <> X'00000000000000000000000000000000'
    OR EXISTS (
        SELECT 1 FROM `polylock_queue` WHERE name = mine.name AND ticket < mine.ticket AND deadline > UTC_TIMESTAMP(6)
    )
    OR 4294967296 < (
        SELECT SUM(shares) FROM `polylock_share`
        WHERE name = mine.name AND (token IS NOT NULL OR owner = mine.owner) AND deadline > UTC_TIMESTAMP(6)
    )
)
