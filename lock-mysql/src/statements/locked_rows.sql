-- Finds the rows that another transaction has locked, without waiting for them. The first statement returns the name
-- and version of every given row, and the second returns the names of the rows that are not locked.
SELECT name, version FROM `polylock` FORCE INDEX (PRIMARY) WHERE name IN (?);
SELECT name, NULL FROM `polylock` FORCE INDEX (PRIMARY) WHERE name IN (?) FOR UPDATE SKIP LOCKED
