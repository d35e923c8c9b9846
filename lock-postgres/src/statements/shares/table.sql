-- One row for each shared claim, which is a reader or a semaphore permit.
--
-- While shared claims hold a lock, its row in `locks` has the nil UUID as a stand-in owner, and the latest of their
-- deadlines. An exclusive claim therefore sees them as one ordinary holder. A waiting claim also has a row in `queue`.
CREATE TABLE IF NOT EXISTS polylock.shared_claims (
    name text COLLATE "C" NOT NULL,
    owner uuid NOT NULL,
    shares bigint NOT NULL,                         -- how many of the lock's 2^32 shares the claim asks for
    label text NOT NULL,
    token bigint,                                   -- the fencing token, or NULL while the claim waits
    since timestamptz,                              -- when the claim got its shares
    deadline timestamptz NOT NULL,                  -- when the lease ends
    evicted boolean NOT NULL DEFAULT false,         -- whether the holder was asked to give up the lock
    PRIMARY KEY (name, owner)
) WITH (fillfactor = 50);
