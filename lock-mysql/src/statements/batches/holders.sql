-- Returns the given owners that hold their locks. An UPDATE reports only a row count, so a batch release runs this
-- query first, and runs it again afterwards if some locks were not released.
SELECT owner FROM `polylock` FORCE INDEX (PRIMARY)
WHERE name IN (?) AND owner IN (?) AND deadline > UTC_TIMESTAMP(6)
