-- Replaces a record whose token is larger than the holder's, as `RecordWrite::decide` requires. Such a record comes
-- from a backup or from another server. Returns a row if the record has the new version afterwards.
--
-- The procedure `write_record` refuses this write. A separate statement also works for users who may not replace the
-- procedure that an earlier release has created.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '1s';
WITH request (lock_name, me, record_key, new_value, new_token, new_write, expected_token, expected_write) AS (
    VALUES (?, ?::uuid, ?, ?, ?, ?, ?::bigint, ?::bigint)
), held AS (
    SELECT request.* FROM request, polylock.locks
    WHERE name = lock_name AND owner = me AND token = new_token AND deadline > clock_timestamp()
    FOR UPDATE OF locks
)
UPDATE polylock.records SET token = new_token, write_number = new_write, value = new_value, written = clock_timestamp()
FROM held
WHERE name = lock_name AND key = record_key AND format = 1 AND (
    token > new_token AND (expected_token IS NULL OR (token, write_number) = (expected_token, expected_write))
    -- Also succeed if the record already has the new version, because a delayed copy of this request may have arrived
    -- first.
    OR (token, write_number) = (new_token, new_write)
)
RETURNING true
