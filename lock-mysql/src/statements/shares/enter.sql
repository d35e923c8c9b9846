-- Stores a claim for @shares shares, or extends its lease if it already exists. Every new claim goes through the queue,
-- so that it cannot overtake a waiter.
SET @deadline = @now + INTERVAL @lease MICROSECOND;

INSERT INTO `polylock_share` (name, owner, shares, label, deadline, nonce)
VALUES (@name, @me, @shares, @label, @deadline, @my_nonce)
ON DUPLICATE KEY UPDATE deadline = @deadline, nonce = @my_nonce;

SELECT token IS NULL INTO @waits FROM `polylock_share` WHERE name = @name AND owner = @me;

INSERT INTO `polylock_queue` (name, owner, label, ticket, deadline, nonce)
SELECT @name, @me, @label, @ticket, @deadline, @my_nonce FROM DUAL WHERE @waits
ON DUPLICATE KEY UPDATE deadline = @deadline, nonce = @my_nonce;
