-- KEYS: the lock. ARGV: "owner:", the lease in milliseconds.
-- Extends the lease and returns the token. Returns the negated token if the owner has been evicted, and 0 if the owner
-- does not hold the lock.
local value = redis.call('GET', KEYS[1])
if not value or string.sub(value, 1, 33) ~= ARGV[1] then return 0 end
local token = tonumber(string.match(value, '^%d+', 34))
if string.sub(value, -8) == ' evicted' then return -token end
redis.call('PEXPIRE', KEYS[1], ARGV[2])
return token
