-- Returns the locks that were recently handed to this process, and then waits for the next notification.
--
-- While the listener waits, it holds a user-level lock (GET_LOCK). A client that hands over a lock finds the listener
-- through that user-level lock, and interrupts the wait with KILL QUERY. The user-level lock is released before the
-- rows are read, so a KILL QUERY is either followed by a read, or finds no session and is repeated.
DO RELEASE_LOCK(?);

-- The repeats last at least 63 ms (see `RETRY_PAUSES`). A listener that takes longer to get its user-level lock back
-- may have missed them all, so it waits only for a second. Not waiting at all would burden an overloaded server.
--
-- If two clients find the listener at once, the second KILL QUERY can arrive between two statements of the next request.
-- The server then announces further results, but never sends them. The listener cannot tell that from an ordinary wait,
-- but the server sees an idle session. It closes that session after `wait_timeout`, and the client opens a new listener.
SET @repeats_end = SYSDATE(6) + INTERVAL 60000 MICROSECOND, wait_timeout = 1;

-- The client inserts `hand_overs.sql` here. Behind a proxy that holds back results, it adds `wait_timeout.sql`.
?;

-- Blocks on a lock that another connection of this process holds and never releases. SLEEP(60) would not need a second
-- connection. But on MariaDB, a KILL QUERY and a SLEEP can block each other for two seconds, which also stalls all
-- other SLEEPs, KILLs and logins.
--
-- The timeout limits how long this statement keeps a session alive after its client has silently disappeared.
-- Unlike NOW, SYSDATE reads the clock after the first GET_LOCK.
SELECT GET_LOCK(?, 0), GET_LOCK(?, IF(SYSDATE(6) < @repeats_end, ?, LEAST(?, 1)))
