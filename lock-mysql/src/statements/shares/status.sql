-- Like `../status.sql`, but lists each shared holder separately, and adds the number of shares of each claim.
WITH locked AS (
    SELECT *,
        owner = X'00000000000000000000000000000000' AS is_shared,
        called <=> fence AND nonce <=> 'evicted' AS is_evicted
    FROM `polylock` WHERE name = ? AND deadline > UTC_TIMESTAMP(6)
), claims AS (
    SELECT name, owner, label, deadline, fence, is_evicted, 0 AS ticket FROM locked WHERE NOT is_shared
    UNION ALL
    SELECT name, claim.owner, claim.label, claim.deadline, token, evicted OR is_evicted, 0
    FROM locked JOIN `polylock_share` AS claim USING (name) WHERE is_shared AND token IS NOT NULL
    UNION ALL
    SELECT name, owner, label, deadline, NULL, 0, ticket FROM `polylock_queue` WHERE name = ?
)
SELECT
    owner,
    claims.label,
    CAST(TIMESTAMPDIFF(MICROSECOND, UTC_TIMESTAMP(6), claims.deadline) AS SIGNED),
    fence,
    TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) - CAST(fence AS SIGNED),
    is_evicted,
    shares
FROM claims LEFT JOIN `polylock_share` USING (name, owner)
WHERE claims.deadline > UTC_TIMESTAMP(6)
ORDER BY ticket, fence
