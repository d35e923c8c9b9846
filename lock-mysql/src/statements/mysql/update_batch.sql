-- Changes the rows of many locks.
--
-- Never waits for a row that another transaction has locked: such a row is left out. The limit is the number
-- of names. It keeps MySQL from merging the inner query into the outer one, which would drop SKIP LOCKED. The
-- join order is fixed, because the outer query must not touch a row that the inner one has left out.
UPDATE (
    SELECT name AS free FROM `polylock` FORCE INDEX (PRIMARY) WHERE name IN (?) LIMIT ? FOR UPDATE SKIP LOCKED
) AS unlocked
STRAIGHT_JOIN `polylock` FORCE INDEX (PRIMARY)
-- The client inserts a `SET … WHERE …` clause from the folder `batches` here.
?
    AND name = free
