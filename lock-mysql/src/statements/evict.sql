-- Marks the holder of a lock as evicted. The mark contains the holder's fencing token, so it does not apply to the next
-- holder.
--
-- The mark overwrites the columns that announce a hand-over. A holder that has not read them yet learns of its lock
-- when it repeats its acquire.
UPDATE `polylock` SET
    nonce = 'evicted',
    called = fence,
    version = version + 1
WHERE name = ? AND owner = ? AND deadline > UTC_TIMESTAMP(6)
