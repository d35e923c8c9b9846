-- The second step of the procedure `acquire`, for a lock that has no row. Parameters: name, owner, label, lease.
INSERT INTO polylock.locks (name, owner, label, token, since, deadline)
SELECT $1, $2::uuid, $3, polylock.next_token(0), clock_timestamp(), clock_timestamp() + $4
WHERE ? -- fails if the primary key is missing (see `KeyCheck`)
ON CONFLICT (name) DO NOTHING
RETURNING token
