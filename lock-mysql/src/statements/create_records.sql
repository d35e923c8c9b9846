-- One row for each record, which is a small value stored with a lock. Records have a separate table, so that a user who
-- only takes locks needs no permission on them.
CREATE TABLE IF NOT EXISTS `polylock_record` (
  name VARBINARY(255) NOT NULL,
  record_key VARBINARY(255) NOT NULL,                -- tells the records of one lock apart, often empty
  format TINYINT UNSIGNED NOT NULL,                  -- the format of this row, currently 1
  token BIGINT UNSIGNED NOT NULL,                    -- the fencing token of the guard that wrote the value
  write_number INT UNSIGNED NOT NULL,                -- counts the writes of that guard
  value VARBINARY(4096) NOT NULL,
  written DATETIME(6) NOT NULL,                      -- UTC
  PRIMARY KEY (name, record_key),
  KEY unused (written)
) ENGINE=InnoDB COMMENT='polylock';
