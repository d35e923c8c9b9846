-- Continues `../must_wait.sql` for a shared claim, which has to wait only if the holder is exclusive, another claim is
-- ahead in the queue, or too few shares are free.
AND (
    locks.owner <> '00000000-0000-0000-0000-000000000000'
    OR EXISTS (
        SELECT FROM polylock.queue
        WHERE name = mine.name AND NOT released AND ticket > locks.served AND ticket < mine.ticket
            AND deadline > clock_timestamp()
    )
    OR 4294967296 < (
        SELECT sum(shares) FROM polylock.shared_claims
        WHERE name = mine.name AND (token IS NOT NULL OR owner = mine.owner) AND deadline > clock_timestamp()
    )
)
