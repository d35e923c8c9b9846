-- Returns the locks that were recently handed to this process.
--
-- Recent rows are selected by time, so a hand-over can be returned twice. It can be missed if the clock was changed,
-- or if its commit or this request is delayed by more than the listener's overlap (see `OVERLAP`).
SELECT owner, fence, CAST(TIMESTAMPDIFF(MICROSECOND, UTC_TIMESTAMP(6), deadline) AS SIGNED)
FROM `polylock`
WHERE nonce = ?
    AND called > CAST(TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS UNSIGNED) - ?
    AND owner IS NOT NULL
-- The client inserts `shares/admitted.sql` here if it uses shared locks.
?
