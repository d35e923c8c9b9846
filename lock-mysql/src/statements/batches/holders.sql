-- Returns those owners that hold their locks. An UPDATE only counts its rows, so a release of many locks asks this
-- before, and again afterwards if the count is too low.
SELECT owner FROM `polylock` FORCE INDEX (PRIMARY)
WHERE name IN (?) AND owner IN (?) AND deadline > UTC_TIMESTAMP(6)
