-- Reads KEYS[first] to KEYS[last] with one MGET. The caller must GET each key whose value is missing from the result:
-- MGET hides keys of another type, and we use it only if the server confirms that the user may, which needs Redis 7.
local function prefetch(first, last)
  local is_known, is_permitted = pcall(redis.acl_check_cmd, 'MGET', KEYS[first])
  return is_known and is_permitted and redis.pcall('MGET', unpack(KEYS, first, last)) or {}
end

