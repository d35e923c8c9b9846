-- The first step of the procedure `release`. Parameters: name, owner.
UPDATE polylock.locks SET owner = NULL, label = '', deadline = 'epoch'
WHERE name = $1 AND owner = $2::uuid AND deadline > clock_timestamp() AND NOT queued
    AND ? -- fails if the primary key is missing (see `KeyCheck`)
RETURNING set_config('synchronous_commit', 'off', true)
