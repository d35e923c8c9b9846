-- One row for each shared claim, which is a reader or a semaphore permit.
--
-- While shared claims hold a lock, the lock's row has an owner of 16 zero bytes and the latest of their deadlines. An
-- exclusive claim therefore sees them as one ordinary holder. A waiting claim also has a row in the queue.
CREATE TABLE IF NOT EXISTS `polylock_share` (
  name VARBINARY(255) NOT NULL,
  owner BINARY(16) NOT NULL,
  shares BIGINT UNSIGNED NOT NULL,                   -- how many of the lock's 2^32 shares the claim asks for
  label VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  token BIGINT UNSIGNED NULL,                        -- the fencing token, or NULL while the claim waits
  deadline DATETIME(6) NOT NULL,                     -- UTC
  evicted BOOLEAN NOT NULL DEFAULT FALSE,            -- whether the holder was asked to give up the lock
  nonce CHAR(16) CHARACTER SET ascii COLLATE ascii_bin NULL, -- the listener of the claim's process
  PRIMARY KEY (name, owner),
  KEY calls (nonce, token)
) ENGINE=InnoDB COMMENT='polylock';
