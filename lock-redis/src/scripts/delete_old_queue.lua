-- KEYS: a queue. Deletes the queue if it has format 1, a list of "owner:deadline:channel:label".
-- This does not affect the holder, and the waiters join the new queue when they retry.
local first = redis.pcall('LINDEX', KEYS[1], 0)
if type(first) == 'string' and string.find(first, '^' .. string.rep('%x', 32) .. ':%d+:%x*:') then
  redis.call('DEL', KEYS[1])
end
