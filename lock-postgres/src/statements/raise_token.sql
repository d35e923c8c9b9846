-- Raises the last fencing token of a free lock. `delete_unused.sql` keeps the row until the clock has passed that
-- token.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '1s';
INSERT INTO polylock.locks AS lock (name, token) VALUES (?, ?)
-- Clear the expired holder, which would otherwise regain the lock with this token if the clock were set back.
ON CONFLICT (name) DO UPDATE SET token = excluded.token, owner = NULL, label = '', deadline = 'epoch', used = current_date
WHERE lock.token < excluded.token AND lock.deadline <= clock_timestamp()
