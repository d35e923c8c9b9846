-- The queue is a sorted set. Each waiting claim has two members, so that no step has to read those of other
-- claims:
--   "owner:channel:label"    Its entry. The score is when the claim was queued, in microseconds. SKIPPED is
--                            added if the claim is skipped.
--   "-owner:channel:label"   Its deadline. The score is minus the millisecond at which the entry expires.
-- "channel" is the ID of the channel to which the claim's process is subscribed. It is empty if the process
-- polls. A claim that wants a part of the lock has " shares" behind its label.
-- Constant arguments are strings, because the server formats each Lua number as a float, which is slow.
local SKIPPED = 4503599627370496

-- Removes every entry of the claim. Returns whether there was one.
local function leave_queue(owner, channel, label)
  local push, poll = owner .. channel .. label, owner .. label
  return redis.call('ZREM', KEYS[3], push, '-' .. push, poll, '-' .. poll) > 0
end

-- How many shares a claim with this label wants.
local function wanted_shares(label)
  local space = string.find(label, ' ', 1, true)
  return space and tonumber(string.sub(label, space + 1)) or ALL
end

-- Gives the lock, or a part of it beside its other holders, to an owner. Returns the lock's new value.
local function grant_part(value, owner, token, label, lease, now)
  -- GET returns false for a missing key. A release passes nil instead, because its key may still exist.
  local is_free = value == false
  if not string.find(label, ' ', 1, true) then
    value = owner .. token .. label
  else
    local bare_label, shares = string.match(label, '^(%S*) (%d+)$')
    local kept_for = value and expiry(lease) or lease + 1
    -- The mark is empty.
    value = (value or 'shared') ..
      ' ' .. owner .. token .. ':' .. deadline_after(lease, now) .. ':' .. shares .. ':' .. bare_label
    lease = kept_for
  end
  if is_free then
    assert(redis.call('SET', KEYS[1], value, 'NX', 'PX', lease))
  else
    redis.call('SET', KEYS[1], value, 'PX', lease)
  end
  save_token(KEYS[2], token, token - now * 1000)
  return value
end

-- Hands what is free of the lock to the first claims in the queue that have not expired, each with the rest of its
-- lease, and notifies their processes. `value` is that of a shared lock, or nil if the lock is free, and `time` is now.
-- Returns the lock's new value, and how many shares are free for the owner `me`: none while another claim waits in
-- front of it.
local function hand_over(me, value, time)
  local now, free = milliseconds(time), ALL
  if value then value, free = without_expired(value, now) end
  while true do
    local entry = redis.call('ZRANGEBYSCORE', KEYS[3], '0', '(4503599627370496', 'LIMIT', '0', '1')[1]
    if not entry or string.sub(entry, 1, 33) == me then return value, free end
    local remaining = -(redis.call('ZSCORE', KEYS[3], '-' .. entry) or 0) - now
    local owner, channel, label = string.match(entry, '^(%x+:)(%x*)(:.*)$')
    channel = channel ~= '' and string.match(KEYS[1], '^[^{]*') .. 'wake:' .. channel
    local wanted = wanted_shares(label)
    -- A claim has two entries after a switch between polling and notifications. It must not get a second share.
    if value and string.find(value, ' ' .. owner, 1, true) then remaining = 0 end
    -- Asks first, because a message also reaches the clients of replicas and of other nodes of a cluster. They
    -- would take it for a grant, while the next claim gets the lock.
    local is_gone = remaining > 0 and channel and redis.pcall('PUBSUB', 'NUMSUB', channel)[2] == 0
    if remaining > 0 and not is_gone and wanted > free then return value, 0 end
    local token = next_token(KEYS[2], microseconds(time))
    if not token then return value, free end
    -- Both branches begin with ZREM. A server that refuses writes still publishes, so it must refuse before anybody is
    -- notified. If its memory is full, it allows ZREM, and then all other writes.
    if is_gone then
      local queued_at = redis.call('ZSCORE', KEYS[3], entry)
      redis.call('ZREM', KEYS[3], entry)
      -- Nobody is subscribed any more, because the process has lost its connection. The claim is skipped
      -- until it asks again. Then it has its old place.
      redis.call('ZADD', KEYS[3], queued_at + SKIPPED, entry)
      -- The process may still be subscribed on another node of a cluster, which had this lock before. A lease of
      -- 0 ms makes it ask again.
      redis.pcall('PUBLISH', channel, token .. ':0:' .. owner .. KEYS[1])
    else
      redis.call('ZREM', KEYS[3], entry, '-' .. entry)
      if remaining > 0 then
        value = grant_part(value, owner, token, label, remaining, now)
        free = free - wanted
        -- If this user may not publish, the next holder finds out when it asks.
        if channel then
          redis.pcall('PUBLISH', channel, token .. ':' .. remaining .. ':' .. owner .. KEYS[1])
        end
        if free == 0 then return value, 0 end
      end
    end
  end
end

