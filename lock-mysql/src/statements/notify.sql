-- Wakes a listener. Error 1094 means that the listener is not currently waiting.
KILL QUERY IS_USED_LOCK(?)
