-- Finds the locks with long-expired shared claims. A dead process leaves such a claim until the lock is next shared.
SELECT DISTINCT name FROM `polylock_share` WHERE deadline < UTC_TIMESTAMP(6) - INTERVAL 1 DAY LIMIT ?
