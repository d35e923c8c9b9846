-- Stores a fencing token, and returns the largest token of the lock. The row stays locked until the transaction ends,
-- so a later holder has to wait. `FOR UPDATE` reads the latest committed row instead of the transaction's snapshot.
--
-- The first statement fails if the primary key is missing. If the key is on the wrong columns, the last statement
-- returns several rows.
DO (SELECT 0 FROM `polylock_fence` FORCE INDEX (PRIMARY) WHERE FALSE);
INSERT INTO `polylock_fence` (name, token, used) VALUES (?, ?, UTC_DATE())
ON DUPLICATE KEY UPDATE token = GREATEST(token, ?), used = UTC_DATE();
SELECT token FROM `polylock_fence` WHERE name = ? FOR UPDATE
