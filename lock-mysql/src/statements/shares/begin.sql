-- Begins the transaction of a shared claim: locks the lock's row, and removes expired claims. `enter.sql` or
-- `leave.sql` follows, and then `admit.sql`. MySQL and MariaDB run the same SQL.
--
-- The statements use FORCE INDEX, because a table scan would also lock the rows of other locks.
SET
    @name = ?,
    @me = ?,                -- the owner of this claim
    @label = ?,
    @lease = ?,             -- in microseconds
    @my_nonce = ?,          -- the nonce of this client's listener, or NULL
    @sharers = X'00000000000000000000000000000000', -- the stand-in owner of a shared lock
    @removed = 0,           -- whether `leave.sql` has found this claim
    @first = NULL,          -- the exclusive claim that gets the lock
    @their_label = NULL,
    @other = NULL,          -- the first other claim that gets the lock
    @nonce = NULL;          -- the nonce of the listener of @other

START TRANSACTION;

INSERT INTO `polylock` (name, used) VALUES (@name, UTC_DATE()) ON DUPLICATE KEY UPDATE version = version + 1;
SET @new = ROW_COUNT() = 1, @now = UTC_TIMESTAMP(6);

SELECT IF(deadline > @now, owner, NULL), fence, deadline, version, called <=> fence AND nonce <=> 'evicted'
INTO @holder, @token, @until, @ticket, @evicted
FROM `polylock` WHERE name = @name FOR UPDATE;

DELETE `polylock_queue` FROM `polylock_queue` FORCE INDEX (PRIMARY) WHERE name = @name AND deadline <= @now;
DELETE `polylock_share` FROM `polylock_share` FORCE INDEX (PRIMARY)
WHERE name = @name AND (deadline <= @now OR token IS NOT NULL AND NOT @holder <=> @sharers);

-- An exclusive holder hands the whole lock to the first waiter. If that waiter is a shared claim, convert it to a
-- holder of only its own shares.
UPDATE `polylock_share` SET token = @token, deadline = @until WHERE name = @name AND owner = @holder;
-- @open is true unless an exclusive claim holds the lock.
SET @open = ROW_COUNT() > 0 OR COALESCE(@holder = @sharers, TRUE);

-- Evicting the stand-in owner in the lock's row evicts all shared holders.
UPDATE `polylock_share` FORCE INDEX (PRIMARY) SET evicted = TRUE
WHERE name = IF(@evicted, @name, NULL) AND token IS NOT NULL;
