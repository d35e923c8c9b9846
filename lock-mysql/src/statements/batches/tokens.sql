-- Tells which claims got their locks, because an UPDATE returns no rows. No claim has an owner of zeros.
SELECT COALESCE(owner, X'00000000000000000000000000000000'), fence, name
FROM `polylock` FORCE INDEX (PRIMARY) WHERE name IN (?)
