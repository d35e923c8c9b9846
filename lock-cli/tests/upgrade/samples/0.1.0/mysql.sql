-- last token of orders/42: 8000000000000002
-- last token of report: 1798279435189424
-- last token of backup: 8000000000000001
CREATE TABLE `polylock` (
  `name` varbinary(255) NOT NULL,
  `owner` binary(16) DEFAULT NULL,
  `label` varchar(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT '',
  `fence` bigint(20) unsigned NOT NULL DEFAULT 0,
  `deadline` datetime(6) NOT NULL DEFAULT '1970-01-01 00:00:00.000000',
  `waiting` int(10) unsigned NOT NULL DEFAULT 0,
  `version` bigint(20) unsigned NOT NULL DEFAULT 0,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `polylock` VALUES ('backup', 0x6DF7DC2A638AA7314ABF83837ADCE465, 'web-1', '8000000000000001', '2026-12-26 10:04:44.796747', '1', '5');
INSERT INTO `polylock` VALUES ('orders/42', NULL, '', '8000000000000002', '1970-01-01 00:00:00.000000', '0', '6');
INSERT INTO `polylock` VALUES ('report', NULL, '', '1798279435189424', '1970-01-01 00:00:00.000000', '0', '2');
CREATE TABLE `polylock_queue` (
  `name` varbinary(255) NOT NULL,
  `owner` binary(16) NOT NULL,
  `label` varchar(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  `ticket` bigint(20) unsigned NOT NULL,
  `deadline` datetime(6) NOT NULL,
  `nonce` char(16) CHARACTER SET ascii COLLATE ascii_bin DEFAULT NULL,
  PRIMARY KEY (`name`,`owner`),
  KEY `turn` (`name`,`ticket`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `polylock_queue` VALUES ('backup', 0x7C3C0787A88C7731C4BFD8466E8F5313, 'web-2', '3', '2026-12-26 10:04:28.390648', 'db691abe28681a5e');
