-- Finds the tokens of locks whose holders have not written for a long time.
--
-- Finding and deleting are separate steps, because a DELETE with this condition would also lock the first row that is
-- not old enough, and so wait for the transaction of an application.
SELECT name FROM `polylock_fence` WHERE used < UTC_DATE() - INTERVAL 100 DAY LIMIT ?
