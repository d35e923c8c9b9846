-- Like `../status.sql`, but lists each shared holder separately, and adds the number of shares of each claim.
WITH lock AS (
    SELECT *, owner = '00000000-0000-0000-0000-000000000000' AS is_shared
    FROM polylock.locks WHERE name = ? AND deadline > clock_timestamp()
), claims AS (
    SELECT name, owner, label, deadline, token, since, evicted, 0 AS place FROM lock WHERE NOT is_shared
    UNION ALL
    SELECT name, claim.owner, claim.label, claim.deadline, claim.token, claim.since, claim.evicted OR lock.evicted, 0
    FROM lock JOIN polylock.shared_claims AS claim USING (name) WHERE is_shared AND claim.token IS NOT NULL
    UNION ALL
    SELECT name, owner, label, deadline, NULL, NULL, false, ticket FROM polylock.queue WHERE name = ? AND NOT released
)
SELECT
    owner,
    claims.label,
    polylock.microseconds_until(claims.deadline),
    claims.token,
    -polylock.microseconds_until(claims.since),
    claims.evicted,
    shares
FROM claims LEFT JOIN polylock.shared_claims USING (name, owner)
WHERE claims.deadline > clock_timestamp()
ORDER BY place, claims.token
