-- The answer of TIME in decimal digits, and as a number.
local function microseconds(time)
  local digits = string.format('%s%06d', time[1], time[2])
  return digits, tonumber(digits)
end

-- Returns the next fencing token, in decimal digits: the larger of the last token plus one and the clock in
-- microseconds. So tokens grow even if the counter is lost with the data. Returns nil if the key of the
-- counter contains something else.
local function next_token(counter, clock, now)
  local last = tonumber(redis.pcall('GET', counter) or 0)
  if last and last < now then return clock end
  if not last or last >= 9007199254740991 then return nil end
  return string.format('%.0f', last + 1)
end

-- Writes the value of a lock that is granted with this token. The counter expires after 30 days, when the clock alone
-- makes larger tokens. The server takes a number as text faster than as a number.
local function grant(lock, counter, value, token, lease)
  redis.call('SET', lock, value, 'PX', lease)
  redis.call('SET', counter, token, 'PX', '2592000000')
end

