-- last token of orders/42: 8000000000000002
-- last token of backup: 8000000000000001
-- last token of report: 1798326852191917
-- last token of catalog: 1798326856486901
-- last token of pool: 1798326856541834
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
INSERT INTO `polylock` VALUES ('backup', 0x27743F3B48E1EEBFB1CE79423EBBC551, 'web-1', '8000000000000001', '2026-12-26 23:19:42.376792', '1', '5', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('catalog', 0x00000000000000000000000000000000, 'shared', '1798326856486901', '2026-12-26 23:19:46.486900', '0', '3', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('orders/42', NULL, '', '8000000000000002', '1970-01-01 00:00:00.000000', '0', '6', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('polylock.jobs', NULL, '', '1798326852283867', '1970-01-01 00:00:00.000000', '0', '4', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('pool', 0x00000000000000000000000000000000, 'shared', '1798326856541834', '2026-12-26 23:19:46.541833', '0', '1', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('report', NULL, '', '1798326852191917', '1970-01-01 00:00:00.000000', '0', '4', '2026-12-26', NULL, NULL);
INSERT INTO `polylock` VALUES ('yearly', NULL, '', '1798326852282080', '1970-01-01 00:00:00.000000', '0', '2', '2026-12-26', NULL, NULL);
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
INSERT INTO `polylock_queue` VALUES ('backup', 0xE24E2C7700D13F0F60A134718730BC9C, 'web-2', '3', '2026-12-26 23:19:42.432416', 'e5b512fc9e171e0f');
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
INSERT INTO `polylock_record` VALUES ('polylock.jobs', 'jobs/0', '1', '1798326852283867', '1', 'polylock-jobs 1\n1798326852101 report\n1798326852283 yearly', '2026-12-26 23:14:12.285698');
INSERT INTO `polylock_record` VALUES ('report', 'once/v1', '1', '1798326852191917', '3', 'polylock-once 1 - 0 web-1 1798326852234 0 web-1 2', '2026-12-26 23:14:12.235918');
INSERT INTO `polylock_record` VALUES ('report', 'runs', '1', '1798326852191917', '4', 'polylock-runs 1\nstate done\nsince 1798326852112\nlisted 1798326852101\nattempts 2\ndone 1798326852237 web-1\nrun 1798326852193 44 done 2 1798326852191917 web-1 =v1\nrun 1798326852112 42 failed:3 1 1798326852099180 web-1 =v1', '2026-12-26 23:14:12.237953');
INSERT INTO `polylock_record` VALUES ('yearly', 'once', '1', '1798326852282080', '3', 'polylock-once 1 UTC 1767225600000 web-1 1798326852342 1767225600000 web-1 1', '2026-12-26 23:14:12.343816');
INSERT INTO `polylock_record` VALUES ('yearly', 'runs', '1', '1798326852282080', '4', 'polylock-runs 1\nstate done\nsince 1798326852289\nlisted 1798326852283\nmarked 1798326852342\nnext 1798761600000\nattempts 1\nrule @yearly\ndone 1798326852344 web-1\nrun 1798326852289 55 done 1 1798326852282080 web-1 1767225600000', '2026-12-26 23:14:12.345267');
CREATE TABLE `polylock_share` (
  `name` varbinary(255) NOT NULL,
  `owner` binary(16) NOT NULL,
  `shares` bigint(20) unsigned NOT NULL,
  `label` varchar(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  `token` bigint(20) unsigned DEFAULT NULL,
  `deadline` datetime(6) NOT NULL,
  `evicted` tinyint(1) NOT NULL DEFAULT 0,
  `nonce` char(16) CHARACTER SET ascii COLLATE ascii_bin DEFAULT NULL,
  PRIMARY KEY (`name`,`owner`),
  KEY `calls` (`nonce`,`token`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci COMMENT='polylock';
INSERT INTO `polylock_share` VALUES ('catalog', 0xD1B53D6376152EB07AC83A6358E7A9B4, '1', 'web-1', '1798326856436146', '2026-12-26 23:19:46.436145', '0', NULL);
INSERT INTO `polylock_share` VALUES ('catalog', 0xDA9F684F1661E3464734291EA121FE47, '1', 'web-2', '1798326856486901', '2026-12-26 23:19:46.486900', '0', NULL);
INSERT INTO `polylock_share` VALUES ('pool', 0x3322EBA15BE7D44FB444AB1808408298, '2147483648', 'web-1', '1798326856541834', '2026-12-26 23:19:46.541833', '0', NULL);
