-- Lists the locks that have a holder or waiters, and whose names lie between the two bounds.
SELECT name FROM `polylock` WHERE name BETWEEN ? AND ? AND deadline > UTC_TIMESTAMP(6)
UNION
SELECT name FROM `polylock_queue` WHERE name BETWEEN ? AND ? AND deadline > UTC_TIMESTAMP(6)
