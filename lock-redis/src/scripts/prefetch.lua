-- Reads KEYS[first] to KEYS[last] with one MGET. Returns an empty table unless the server confirms that the user may
-- call MGET, which requires Redis 7. MGET also hides keys of another type, so the caller must GET every missing value.
local function prefetch(first, last)
  local is_known, is_permitted = pcall(redis.acl_check_cmd, 'MGET', KEYS[first])
  return is_known and is_permitted and redis.pcall('MGET', unpack(KEYS, first, last)) or {}
end

