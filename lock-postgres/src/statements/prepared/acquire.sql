-- The first step of the procedure `acquire`. Parameters: name, owner, label, lease.
UPDATE polylock.locks SET
    owner = $2::uuid,
    label = $3,
    token = polylock.next_token(token),
    since = clock_timestamp(),
    deadline = clock_timestamp() + $4,
    evicted = false,
    used = current_date
WHERE name = $1 AND deadline <= clock_timestamp() AND NOT queued
    AND ? -- fails if the primary key is missing (see `KeyCheck`)
RETURNING token
