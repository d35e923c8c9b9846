-- Admits claims from the front of the queue for as long as enough shares are free, updates the lock's row, and commits.
-- If `@queue` is 0, this claim does not stay in the queue.
SELECT 4294967296 - COALESCE(SUM(shares), 0) INTO @free
FROM `polylock_share` WHERE name = @name AND token IS NOT NULL;

-- New tokens start above @floor. They are therefore at least the server's time, and grow even if the table was lost.
SET @floor = GREATEST(@token, CAST(TIMESTAMPDIFF(MICROSECOND, '1970-01-01', @now) AS UNSIGNED));

-- An exclusive claim has no row in the table of shared claims, and needs all 2^32 shares.
UPDATE (
    SELECT queued.owner AS next,
        ROW_NUMBER() OVER (ORDER BY ticket) AS place,
        SUM(COALESCE(shares, 4294967296)) OVER (ORDER BY ticket) AS wanted
    FROM `polylock_queue` AS queued FORCE INDEX (PRIMARY)
    LEFT JOIN `polylock_share` AS claim FORCE INDEX (PRIMARY) ON claim.name = @name AND claim.owner = queued.owner
    WHERE queued.name = IF(@open AND @free > 0, @name, NULL)
) AS line
STRAIGHT_JOIN `polylock_share` FORCE INDEX (PRIMARY)
SET token = @floor + place
WHERE name = @name AND owner = next AND wanted <= @free;

DELETE `polylock_queue` FROM `polylock_queue` FORCE INDEX (PRIMARY)
STRAIGHT_JOIN `polylock_share` AS claim FORCE INDEX (PRIMARY)
WHERE `polylock_queue`.name = @name AND claim.name = @name AND claim.owner = `polylock_queue`.owner
    AND (token IS NOT NULL OR claim.owner = @me AND NOT @queue);
DELETE FROM `polylock_share` WHERE name = IF(@queue, NULL, @name) AND owner = @me AND token IS NULL;

SELECT MAX(IF(owner = @me, token, NULL)), COALESCE(MAX(token), 0), MIN(deadline), MAX(deadline)
INTO @my_token, @last_token, @earliest, @latest
FROM `polylock_share` WHERE name = @name AND token IS NOT NULL;

SELECT owner, nonce INTO @other, @nonce
FROM `polylock_share` WHERE name = @name AND token > @floor AND owner <> @me ORDER BY token LIMIT 1;

-- If the lock has no holder now, any claim at the front of the queue is exclusive. Select that claim as the next
-- holder.
SELECT owner, owner, label, deadline, nonce INTO @first, @other, @their_label, @until, @nonce
FROM `polylock_queue` FORCE INDEX (turn)
WHERE name = IF(@open AND @latest IS NULL, @name, NULL) ORDER BY ticket LIMIT 1;
DELETE FROM `polylock_queue` WHERE name = @name AND owner = @first;

SELECT COUNT(*) INTO @waiting FROM `polylock_queue` WHERE name = @name;

-- Collects the listeners of the other admitted claims, which the client notifies in separate requests.
SELECT GROUP_CONCAT(DISTINCT nonce) INTO @nonces
FROM `polylock_share` WHERE name = @name AND token > @floor AND owner NOT IN (@me, @other);

UPDATE `polylock` SET
    fence = IF(@first IS NULL, GREATEST(fence, @last_token), @floor + 1),
    owner = IF(@open, IF(@latest IS NULL, @first, @sharers), owner),
    label = IF(@open, IF(@latest IS NULL, COALESCE(@their_label, ''), 'shared'), label),
    deadline = IF(@open AND @first IS NULL, COALESCE(@latest, '1970-01-01'), @until),
    called = IF(@open, IF(@first IS NULL, NULL, fence), called),
    nonce = IF(@open, IF(@first IS NULL, NULL, @nonce), nonce),
    waiting = @waiting,
    used = UTC_DATE(),
    version = version + 1
WHERE name = @name;
COMMIT;

SELECT
    -- Whether `leave.sql` has found this claim.
    CAST(@removed AS SIGNED),
    -- This claim's fencing token, or NULL if it does not hold the lock.
    CAST(@my_token AS UNSIGNED),
    -- How many microseconds are left of the lease that ends first.
    CAST(TIMESTAMPDIFF(MICROSECOND, UTC_TIMESTAMP(6), COALESCE(@earliest, @until)) AS SIGNED),
    -- Whether the row of the lock is new.
    CAST(@new AS SIGNED),
    @nonces,
    -- Whether claims wait.
    @waiting > 0,
    @other,
    @nonce;

-- Notifies the process of @other, unless that process sent this request. If there is nobody to notify, the target is 0,
-- which matches no connection.
KILL QUERY IF(@nonce IS NOT NULL AND NOT @nonce <=> @my_nonce, IS_USED_LOCK(CONCAT('polylock_', @nonce)), 0)
