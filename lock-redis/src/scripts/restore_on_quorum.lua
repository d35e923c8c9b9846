-- KEYS: the lock, its token counter. ARGV: "owner:", the lease in milliseconds, ":label", the holder's fencing token.
-- Recreates a lock that this server has missed or forgotten, and returns 1. Returns 0 if the key already exists.
local token = ARGV[4]
if not redis.call('SET', KEYS[1], ARGV[1] .. token .. ARGV[3], 'PX', ARGV[2], 'NX') then return 0 end
if tonumber(redis.call('GET', KEYS[2]) or 0) < tonumber(token) then
  redis.call('SET', KEYS[2], token, 'PX', 2592000000)
end
return 1
