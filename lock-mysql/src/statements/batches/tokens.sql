-- Shows which claims got their locks, because an UPDATE returns no rows. A lock without an owner is reported with an
-- owner of all zeros, which matches no claim.
SELECT COALESCE(owner, X'00000000000000000000000000000000'), fence, name
FROM `polylock` FORCE INDEX (PRIMARY) WHERE name IN (?)
