-- Names and owners are binary, because a collation would ignore case and trailing spaces. Deadlines are in UTC, and are
-- stored as DATETIME, which no time zone setting affects.

-- One row for each lock.
CREATE TABLE IF NOT EXISTS `polylock` (
  name VARBINARY(255) NOT NULL PRIMARY KEY,
  owner BINARY(16) NULL,                             -- the claim that holds the lock
  label VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT '',
  fence BIGINT UNSIGNED NOT NULL DEFAULT 0,          -- the last fencing token
  deadline DATETIME(6) NOT NULL DEFAULT '1970-01-01 00:00:00',
  waiting INT UNSIGNED NOT NULL DEFAULT 0,           -- how many claims are in the queue
  version BIGINT UNSIGNED NOT NULL DEFAULT 0,        -- grows with every change
  used DATE NOT NULL DEFAULT '1970-01-01',           -- when somebody last tried to acquire the lock
  nonce CHAR(16) CHARACTER SET ascii COLLATE ascii_bin NULL, -- the process that was last notified, or `evicted`
  called BIGINT UNSIGNED NULL,                       -- the token of the hand-over or eviction that set `nonce`
  KEY unused (used),
  KEY calls (nonce, called)
) ENGINE=InnoDB COMMENT='polylock, format 2';

-- One row for each claim that waits.
CREATE TABLE IF NOT EXISTS `polylock_queue` (
  name VARBINARY(255) NOT NULL,
  owner BINARY(16) NOT NULL,
  label VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  ticket BIGINT UNSIGNED NOT NULL,                   -- the place in the queue: the lock's `version` on entry
  deadline DATETIME(6) NOT NULL,
  nonce CHAR(16) CHARACTER SET ascii COLLATE ascii_bin NULL, -- the listener of the claim's process
  PRIMARY KEY (name, owner),
  KEY turn (name, ticket),
  KEY due (name, deadline)
) ENGINE=InnoDB COMMENT='polylock, format 2';
