-- What a session needs, whatever the server's defaults and its `init_connect` are.
SET
    NAMES utf8mb4,
    sql_mode = 'STRICT_ALL_TABLES',
    -- Each statement outside a transaction is committed, also after a COMMIT.
    autocommit = 1,
    completion_type = 'NO_CHAIN',
    -- No statement is cut short, refused for its size, or left unchecked.
    sql_select_limit = 18446744073709551615,
    sql_big_selects = 1,
    sql_safe_updates = 0,
    group_concat_max_len = 65536,
    unique_checks = 1,
    -- A row that another transaction has locked is an error after a second, the shortest time that MySQL can wait.
    innodb_lock_wait_timeout = 1,
    -- The same goes for a table that a backup has locked, so that a renewal can report the cause before it times out.
    lock_wait_timeout = 1,
    -- The client tests an idle connection every 30 seconds, so a session that is silent for this long has lost its client.
    wait_timeout = 90;

-- `init_connect` may have begun a transaction.
COMMIT;

-- This level does not lock the gaps between rows, where claims on different names would block each other.
SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED;

-- The server may refuse the rest. The nodes of a cluster may have no user-level locks, and with `secure_timestamp`,
-- a session cannot stop its clock in the first place.
DO GET_LOCK(?, 0);
SET timestamp = DEFAULT
