-- KEYS: the lock, its token counter, its queue.
-- ARGV: "owner:", lease in milliseconds, ":label", with " shares" behind it if the claim wants a part of the lock. If
-- the claim queues, also the channel ID of its process, empty if the process polls, and how many milliseconds to keep
-- the queue entry. Returns the fencing token, or {the last token, in how many milliseconds to ask again}.

-- A claim for the whole lock needs nothing of what follows if the lock is free and has no queue.
if redis.call('EXISTS', KEYS[1], KEYS[3]) == 0 and not string.find(ARGV[3], ' ', 1, true) then
  local token = next_token(KEYS[2], microseconds(redis.call('TIME')))
  if token then
    grant(KEYS[1], KEYS[2], ARGV[1] .. token .. ARGV[3], token, ARGV[2])
    return tonumber(token)
  end
end

