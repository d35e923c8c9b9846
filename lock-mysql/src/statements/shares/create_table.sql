-- One row for each claim that asks for a part of a lock: a reader, or the permit of a semaphore.
--
-- While such claims hold a lock, its row has an owner of 16 zeros, and the latest of their deadlines. So to an
-- exclusive claim they are one ordinary holder. A claim that waits also has a row in the queue.
CREATE TABLE IF NOT EXISTS `polylock_share` (
  name VARBINARY(255) NOT NULL,
  owner BINARY(16) NOT NULL,
  shares BIGINT UNSIGNED NOT NULL,                   -- how many of the lock's 2^32 shares it asks for
  label VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  token BIGINT UNSIGNED NULL,                        -- its fencing token, or NULL while it waits
  deadline DATETIME(6) NOT NULL,                     -- UTC
  evicted BOOLEAN NOT NULL DEFAULT FALSE,            -- whether it has to give up the lock
  nonce CHAR(16) CHARACTER SET ascii COLLATE ascii_bin NULL, -- the listener of the claim's process
  PRIMARY KEY (name, owner),
  KEY calls (nonce, token)
) ENGINE=InnoDB COMMENT='polylock';
