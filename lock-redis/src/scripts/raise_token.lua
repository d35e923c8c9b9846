-- KEYS: the token counter of a lock. ARGV: the floor.
-- Makes later tokens larger than the floor, and returns 1. Returns 0 if the floor is more than 29 days ahead of the
-- clock, so that no floor brings tokens near 2^53, where the numbers of Lua stop being exact.
local floor, _, now = tonumber(ARGV[1]), microseconds(redis.call('TIME'))
if floor > now + 2505600000000 then return 0 end
local last = tonumber(redis.call('GET', KEYS[1]) or 0)
if not last then return redis.error_reply('FOREIGN the key ' .. KEYS[1] .. ' is not a token counter') end
if last < floor then save_token(KEYS[1], ARGV[1], floor - now) end
return 1
