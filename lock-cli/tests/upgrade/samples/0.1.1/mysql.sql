-- last token of orders/42: 8000000000000002
-- last token of report: 1798279357912419
-- last token of backup: 8000000000000001
CREATE TABLE `polylock` (
  `name` varbinary(255) NOT NULL,
  `owner` binary(16) DEFAULT NULL,
  `label` varchar(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT '',
  `fence` bigint(20) unsigned NOT NULL DEFAULT 0,
  `deadline` datetime(6) NOT NULL DEFAULT '1970-01-01 00:00:00.000000',
  `waiting` int(10) unsigned NOT NULL DEFAULT 0,
  `version` bigint(20) unsigned NOT NULL DEFAULT 0,
  `used` date NOT NULL DEFAULT '1970-01-01',
  `nonce` char(16) CHARACTER SET ascii COLLATE ascii_bin DEFAULT NULL,
  `called` bigint(20) unsigned DEFAULT NULL,
  PRIMARY KEY (`name`),
  KEY `unused` (`used`),
  KEY `calls` (`nonce`,`called`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci COMMENT='polylock, format 2';
INSERT INTO `polylock` VALUES ('backup', 0x7A2B23455440CCAD73E9A1947A37B259, 'web-1', '8000000000000001', '2026-12-26 10:03:27.556851', '1', '5', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('orders/42', NULL, '', '8000000000000002', '1970-01-01 00:00:00.000000', '0', '6', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('report', NULL, '', '1798279357912419', '1970-01-01 00:00:00.000000', '0', '2', '2026-12-26', NULL, NULL);
CREATE TABLE `polylock_fence` (
  `name` varbinary(255) NOT NULL,
  `token` bigint(20) unsigned NOT NULL,
  `used` date NOT NULL,
  PRIMARY KEY (`name`),
  KEY `unused` (`used`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci COMMENT='polylock';
CREATE TABLE `polylock_queue` (
  `name` varbinary(255) NOT NULL,
  `owner` binary(16) NOT NULL,
  `label` varchar(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  `ticket` bigint(20) unsigned NOT NULL,
  `deadline` datetime(6) NOT NULL,
  `nonce` char(16) CHARACTER SET ascii COLLATE ascii_bin DEFAULT NULL,
  PRIMARY KEY (`name`,`owner`),
  KEY `turn` (`name`,`ticket`),
  KEY `due` (`name`,`deadline`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci COMMENT='polylock, format 2';
INSERT INTO `polylock_queue` VALUES ('backup', 0xCDB77340F74E5B8170E9324216C6DC46, 'web-2', '3', '2026-12-26 10:03:11.169176', 'df529be8b44d0432');
CREATE TABLE `polylock_record` (
  `name` varbinary(255) NOT NULL,
  `record_key` varbinary(255) NOT NULL,
  `format` tinyint(3) unsigned NOT NULL,
  `token` bigint(20) unsigned NOT NULL,
  `write_number` int(10) unsigned NOT NULL,
  `value` varbinary(4096) NOT NULL,
  `written` datetime(6) NOT NULL,
  PRIMARY KEY (`name`,`record_key`),
  KEY `unused` (`written`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci COMMENT='polylock';
INSERT INTO `polylock_record` VALUES ('report', 'once/v1', '1', '1798279357912419', '2', 'polylock-once 1 - 0 web-1 1798279357988 0 web-1 1', '2026-12-26 10:02:37.989453');
