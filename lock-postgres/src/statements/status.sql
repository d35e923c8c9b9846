-- Lists the claims of a lock, the holder first, and then the queue in order.
--
-- The query also reports whether the user can read the table of shared claims. Simply trying to read it would fill the
-- server's log with errors.
SELECT
    owner,
    label,
    polylock.microseconds_until(deadline),
    token,
    -polylock.microseconds_until(since) AS held_for,
    evicted,
    has_table_privilege(to_regclass('polylock.shared_claims'), 'SELECT'),
    0 AS place
FROM polylock.locks WHERE name = ? AND deadline > clock_timestamp()
UNION ALL
SELECT
    owner, label, polylock.microseconds_until(deadline), NULL, NULL, false,
    has_table_privilege(to_regclass('polylock.shared_claims'), 'SELECT'),
    ticket
FROM polylock.queue WHERE name = ? AND deadline > clock_timestamp() AND NOT released
ORDER BY place
