-- Deletes long-expired shared claims. A dead process leaves such a claim until the lock is next shared.
DELETE FROM polylock.shared_claims WHERE (name, owner) IN (
    SELECT name, owner FROM polylock.shared_claims
    WHERE deadline < statement_timestamp() - interval '1 day'
    LIMIT ? FOR UPDATE SKIP LOCKED
)
