-- One row for each record: a small value beside a lock. It is a table of its own, so that locking needs no
-- rights on it.
CREATE TABLE IF NOT EXISTS `polylock_record` (
  name VARBINARY(255) NOT NULL,
  record_key VARBINARY(255) NOT NULL,                -- which record of the lock, often empty
  format TINYINT UNSIGNED NOT NULL,                  -- the format of this row, currently 1
  token BIGINT UNSIGNED NOT NULL,                    -- the fencing token of the guard that wrote the value
  write_number INT UNSIGNED NOT NULL,                -- counts the writes of that guard
  value VARBINARY(4096) NOT NULL,
  written DATETIME(6) NOT NULL,                      -- UTC
  PRIMARY KEY (name, record_key),
  KEY unused (written)
) ENGINE=InnoDB COMMENT='polylock';
