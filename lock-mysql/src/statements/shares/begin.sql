-- Begins the transaction of a shared claim: locks the row of the lock, and brings its shared claims up to date.
-- `enter.sql` or `leave.sql` follows, and then `admit.sql`. Both servers get the same text.
--
-- Without FORCE INDEX, a statement may lock the rows of other locks, too.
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

-- An exclusive claim hands the whole lock to the first claim in the queue, even if that asks only for a part.
UPDATE `polylock_share` SET token = @token, deadline = @until WHERE name = @name AND owner = @holder;
-- Whether no exclusive claim holds the lock.
SET @open = ROW_COUNT() > 0 OR COALESCE(@holder = @sharers, TRUE);

-- Whoever evicts the holder of the row evicts all for whom it stands.
UPDATE `polylock_share` FORCE INDEX (PRIMARY) SET evicted = TRUE
WHERE name = IF(@evicted, @name, NULL) AND token IS NOT NULL;
