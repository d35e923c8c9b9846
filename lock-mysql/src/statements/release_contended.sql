-- Releases the lock, or removes the claim from the queue. If the lock is free then, it goes to the first
-- claim in the queue, whose process `notify_first.sql` then notifies.
--
-- Every transaction locks the lock's row before it changes the row or its queue. So nothing else changes them
-- between the first SELECT and the COMMIT. The cost does not grow with the length of the queue.
SET
    @name = ?,
    @me = ?,                -- the owner of this claim
    @label = ?,
    @lease = ?,             -- in microseconds
    @my_nonce = ?,          -- the nonce of this client's listener, or NULL
    @known = 0,             -- whether the lock has a row
    @held = 0,              -- whether somebody holds the lock
    @mine = 0,              -- whether this claim holds the lock
    @shared = 0,            -- whether shared claims hold the lock
    @waiting = 0,           -- how many claims are in the queue
    @first = NULL,          -- the claim that gets the lock if it is free: the first in the queue
    @their_label = NULL,
    @until = NULL,          -- when the lease of @first ends
    @nonce = NULL;          -- the nonce of the listener of @first

START TRANSACTION;

-- Locks the row of the lock, and reads who holds it.
SELECT
    1,
    deadline > UTC_TIMESTAMP(6),
    deadline > UTC_TIMESTAMP(6) AND owner <=> @me,
    owner <=> X'00000000000000000000000000000000',
    waiting
INTO @known, @held, @mine, @shared, @waiting
FROM `polylock` IGNORE INDEX FOR GROUP BY (PRIMARY) WHERE name = @name FOR UPDATE;

-- Reads the first claim in the queue, to which a free lock goes.
SELECT owner, label, deadline, nonce
INTO @first, @their_label, @until, @nonce
FROM `polylock_queue` FORCE INDEX (turn)
WHERE name = @name AND deadline > UTC_TIMESTAMP(6) AND owner <> @me AND @known AND (@mine OR NOT @held)
ORDER BY ticket LIMIT 1;

-- An expired claim must not count as removed, so it is left for `acquire_contended.sql` to delete.
DELETE FROM `polylock_queue` WHERE name = @name AND owner IN (@me, @first) AND deadline > UTC_TIMESTAMP(6);
SET @gone = ROW_COUNT();

-- A new token is at least the server's clock in microseconds, so tokens grow even if the table was lost.
UPDATE `polylock` SET
    fence = IF(@first IS NULL, fence,
        GREATEST(fence + 1, CAST(TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS UNSIGNED))),
    owner = IF(@mine OR @first IS NOT NULL, @first, owner),
    label = IF(@first IS NULL, IF(@mine, '', label), @their_label),
    deadline = IF(@first IS NULL, IF(@mine, '1970-01-01', deadline), @until),
    called = IF(@first IS NULL, called, fence),
    nonce = IF(@first IS NULL, nonce, @nonce),
    waiting = GREATEST(CAST(waiting AS SIGNED) - @gone, 0),
    version = version + 1
WHERE name = @name;
COMMIT;

SELECT
    -- Whether this claim held the lock or was in the queue.
    @mine OR @gone > (@first IS NOT NULL),
    -- Whether this claim has left the queue of a shared lock, so that the claims behind it may now join the holders.
    @held AND @shared AND @gone AND @waiting > @gone,
    -- Whether more claims wait.
    @waiting > @gone,
    -- The claim that got the lock, and the nonce by which its process is notified.
    @first,
    @nonce;
