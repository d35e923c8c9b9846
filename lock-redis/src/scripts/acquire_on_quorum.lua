-- KEYS: the lock, its token counter.
-- ARGV: "owner:", the lease in milliseconds, ":label", the proposed fencing token, the smallest acceptable token.
-- Takes a free lock with the proposed token, or with the last token plus one if that is larger. If this owner already
-- holds the lock, renews the lease, and replaces the token in the same way if it is below the smallest acceptable
-- token.
-- Returns the token. If the lock is busy, returns {the holder's token, the milliseconds until the holder's lease ends}.
local value = redis.call('GET', KEYS[1])
local token = tonumber(ARGV[4])
if value and string.sub(value, 1, 33) == ARGV[1] then
  local held = tonumber(string.match(value, '^%d+', 34))
  if held >= tonumber(ARGV[5]) then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
    return held
  end
elseif value then
  local remaining = redis.call('PTTL', KEYS[1])
  local owner, held = string.match(value, '^(%x+):(%d+):')
  if remaining < 0 or not owner or #owner ~= 32 then
    return redis.error_reply('FOREIGN the key ' .. KEYS[1] .. ' is not a lock')
  end
  return {tonumber(held), remaining}
end

local last = tonumber(redis.call('GET', KEYS[2]) or 0)
if not last or last >= 9007199254740991 then
  return redis.error_reply('FOREIGN the key ' .. KEYS[2] .. ' is not a token counter')
end
if last >= token then token = last + 1 end
local digits = string.format('%.0f', token)
assert(redis.call('SET', KEYS[1], ARGV[1] .. digits .. ARGV[3], value and 'XX' or 'NX', 'PX', ARGV[2]))
-- The counter can expire after 30 days, because the clients' clocks will have passed the token by then.
redis.call('SET', KEYS[2], digits, 'PX', 2592000000)
return digits
