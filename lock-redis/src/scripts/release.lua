-- KEYS: the lock, its token counter, its queue.
-- ARGV: "owner:", "channel:label" as in a queue entry (see queue.lua).
-- Returns 1 if the claim held the lock or was in the queue, else 0.
local value = redis.call('GET', KEYS[1])
local held = value and string.sub(value, 1, 33) == ARGV[1]
-- Without a queue there is nobody to hand the lock to.
if (held or not value) and redis.call('EXISTS', KEYS[3]) == 0 then
  if held then redis.call('DEL', KEYS[1]) end
  return held and '1' or '0'
end

