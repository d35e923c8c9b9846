-- The answer of TIME in decimal digits, and as a number.
local function microseconds(time)
  -- Formatting is slow, and nine times out of ten there is nothing to pad. On Dragonfly, the parts can be numbers.
  local digits = time[1] .. time[2]
  if #digits ~= 16 then digits = string.format('%s%06d', time[1], time[2]) end
  return digits, digits + 0
end

-- Returns the next fencing token, in decimal digits: the larger of the last token plus one and the clock in
-- microseconds. So tokens grow even if the counter is lost with the data. Returns nil if the key of the
-- counter contains something else. `value` is that of the counter, if the caller has already read it.
local function next_token(counter, clock, now, value)
  local last = tonumber(value or redis.pcall('GET', counter) or 0)
  if last and last < now then return clock end
  if not last or last >= 9007199254740991 then return nil end
  return string.format('%.0f', last + 1)
end

-- Stores a token that is `ahead` of the clock by this many microseconds. The counter expires when the clock has passed
-- the token by KEEP_UNUSED milliseconds. The client fills that in as a string, because the server formats numbers slowly.
local function save_token(counter, token, ahead)
  local expiry = ahead < 1000 and KEEP_UNUSED or string.format('%.0f', KEEP_UNUSED + math.ceil(ahead / 1000))
  redis.call('SET', counter, token, 'PX', expiry)
end

