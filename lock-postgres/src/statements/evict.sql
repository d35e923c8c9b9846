-- Marks the holder of a lock as evicted. The next grant clears the mark.
UPDATE polylock.locks SET evicted = true
WHERE name = ? AND owner = ? AND deadline > clock_timestamp()
