-- KEYS: the locks of several claims, then their queues, then their token counters. ARGV: the lease in milliseconds,
-- ":label", and "owner:" for each claim.
-- Grants the locks that are free and have no queue. Returns the fencing token of each claim, or 0 if nothing was done.
local redis, KEYS, ARGV = redis, KEYS, ARGV -- Locals are faster in a loop.
local count, tokens, granted = #ARGV - 2, {}, {}
local all_free = redis.call('EXISTS', unpack(KEYS, 1, 2 * count)) == 0
local clock, now = microseconds(redis.call('TIME'))
for i = 1, count do
  local lock, counter = KEYS[i], KEYS[2 * count + i]
  local is_free = not granted[lock] and (all_free or redis.call('EXISTS', lock, KEYS[count + i]) == 0)
  local token = is_free and next_token(counter, clock, now)
  if token then
    grant(lock, counter, ARGV[2 + i] .. token .. ARGV[2], token, ARGV[1])
    granted[lock] = true
  end
  -- Most tokens are the clock, and parsing a number is slow.
  tokens[i] = token == clock and now or token and tonumber(token) or 0
end
return tokens
