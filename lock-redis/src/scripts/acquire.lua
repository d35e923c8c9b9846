-- KEYS: the lock, its token counter, its queue.
-- ARGV: "owner:", lease in milliseconds, ":label", with " shares" behind it if the claim wants a part of the lock. If
-- the claim queues, also the channel ID of its process, empty if the process polls, and how many milliseconds to keep
-- the queue entry. Returns the fencing token, or {the last token, in how many milliseconds to ask again}.

-- The common case: the claim wants the whole lock, and nobody holds it or waits for it. EXISTS keeps the claim from
-- overtaking the queue, and spares a busy lock the work of making a token. All other cases continue in acquire_contended.lua.
if redis.call('EXISTS', KEYS[1], KEYS[3]) == 0 and not string.find(ARGV[3], ' ', 1, true) then
  local clock, now = microseconds(redis.call('TIME'))
  local token = next_token(KEYS[2], clock, now)
  if token and redis.call('SET', KEYS[1], ARGV[1] .. token .. ARGV[3], 'NX', 'PX', ARGV[2]) then
    save_token(KEYS[2], token, token == clock and 0 or token - now)
    return token
  end
end

