-- KEYS: the lock. ARGV: "owner:", the waiters' channel (empty to notify nobody).
-- Returns 1 if this owner held the lock, else 0.
local value = redis.call('GET', KEYS[1])
if not value or string.sub(value, 1, 33) ~= ARGV[1] then return 0 end
redis.call('DEL', KEYS[1])
-- If this user may not publish, waiters notice the release when they retry. The message has the form of a handover,
-- with the channel in place of the claim.
if ARGV[2] ~= '' then redis.pcall('PUBLISH', ARGV[2], '0:0:' .. ARGV[2]) end
return '1'
