CREATE TABLE `otpy_cron_entry` (
  `name` varchar(400) NOT NULL,
  `given` longtext NOT NULL,
  `schedule` longtext NOT NULL,
  `last` bigint(20) NOT NULL,
  `paused` int(11) NOT NULL,
  `change` bigint(20) NOT NULL,
  PRIMARY KEY (`name`),
  KEY `otpy_cron_changed` (`change`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin ROW_FORMAT=DYNAMIC;
INSERT INTO `otpy_cron_entry` VALUES
('@crontab 45150169822073019','{\"@job other\": \"\", \"checkpoint\": \"0 0 29 2 * | UTC | either\", \"later\": \"0 0 29 2 * | UTC | either\", \"log\": \"0 0 29 2 * | UTC | either\", \"snapshot\": \"0 0 29 2 * | UTC | either\"}','{}',1798375420443665,0,0),
('@stored log/due','{\"format\":\"otpy stored entry 1\",\"expression\":\"@at 2020-01-01T00:00:00Z\",\"options\":{},\"args\":[7,{\"bytes\":\"eA==\"},{\"date\":\"2026-01-05\"},{\"dict\":[[1,{\"tuple\":[{\"Decimal\":\"9.90\"}]}]]}],\"kwargs\":{\"text\":\"\\u00fc\"},\"added\":1798375420}','remind',1577836799000000,0,-3744886028248015104),
('@stored log/interval','{\"format\":\"otpy stored entry 1\",\"expression\":\"@every 30d from 2100-01-01T00:00:00Z\",\"options\":{},\"args\":[7,{\"bytes\":\"eA==\"},{\"date\":\"2026-01-05\"},{\"dict\":[[1,{\"tuple\":[{\"Decimal\":\"9.90\"}]}]]}],\"kwargs\":{\"text\":\"\\u00fc\"},\"added\":1798375420}','remind',1798375420747310,0,-3744886030772623104),
('@stored log/paused','{\"format\":\"otpy stored entry 1\",\"expression\":\"0 9 * * *\",\"options\":{\"zone\":\"Asia/Tokyo\"},\"args\":[7,{\"bytes\":\"eA==\"},{\"date\":\"2026-01-05\"},{\"dict\":[[1,{\"tuple\":[{\"Decimal\":\"9.90\"}]}]]}],\"kwargs\":{\"text\":\"\\u00fc\"},\"added\":1798375420}','remind',1798375420769542,1,-551554189308),
('@stored log/removed','{\"format\":\"otpy stored entry 1\",\"expression\":\"@reboot\",\"options\":{},\"args\":[],\"kwargs\":{},\"added\":0}','remind',1798375420799022,0,-276676282364),
('checkpoint','0 0 29 2 * | UTC | either','0 0 29 2 * | UTC | either',1798375420459121,0,1),
('later','0 0 29 2 * | UTC | either','0 0 29 2 * | UTC | either',1798375420459121,0,1),
('log','0 0 29 2 * | UTC | either','30 9 29 2 * | Europe/Berlin | either',1798375420561889,1,3),
('snapshot','0 0 29 2 * | UTC | either','0 0 29 2 * | UTC | either',1798375420459121,0,1);
CREATE TABLE `otpy_cron_node` (
  `holder` varchar(390) NOT NULL,
  `alive_until` bigint(20) NOT NULL,
  `start` bigint(20) DEFAULT NULL,
  PRIMARY KEY (`holder`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin ROW_FORMAT=DYNAMIC;
INSERT INTO `otpy_cron_node` VALUES
('a@127.0.0.1/1a2b7872e82.c184c327/7',1798375435484790,1);
CREATE TABLE `otpy_cron_number` (
  `name` varchar(400) NOT NULL,
  `value` bigint(20) NOT NULL,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin ROW_FORMAT=DYNAMIC;
INSERT INTO `otpy_cron_number` VALUES
('change',3),
('crontab 45150169822073019',1798375420484790),
('format',1),
('id',2386209393748254363),
('node a@127.0.0.1/1a2b7872e82.c184c327/7',45150169822073019),
('nodes',2),
('start',1),
('stored',6);
CREATE TABLE `otpy_cron_slot` (
  `name` varchar(400) NOT NULL,
  `slot` varchar(200) NOT NULL,
  `at` bigint(20) DEFAULT NULL,
  `state` varchar(16) NOT NULL,
  `attempt` int(11) NOT NULL,
  `kept` int(11) NOT NULL,
  `holder` varchar(390) DEFAULT NULL,
  `until` bigint(20) DEFAULT NULL,
  `started` bigint(20) DEFAULT NULL,
  `finished` bigint(20) DEFAULT NULL,
  `reason` longtext DEFAULT NULL,
  PRIMARY KEY (`name`,`slot`),
  KEY `otpy_cron_open` (`state`),
  KEY `otpy_cron_old` (`finished`),
  KEY `otpy_cron_last` (`name`,`finished`),
  KEY `otpy_cron_waiting` (`state`,`name`,`kept`,`at`,`slot`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin ROW_FORMAT=DYNAMIC;
INSERT INTO `otpy_cron_slot` VALUES
('log','30b003b1acb61e5c',NULL,'done',1,2,'a@127.0.0.1/1a2b7872e82.c184c327/7',NULL,1798375420614394,1798375420690130,NULL);
CREATE TABLE `otpy_elections` (
  `name` varbinary(1000) NOT NULL,
  `candidate` varbinary(1000) NOT NULL,
  `token` bigint(20) NOT NULL,
  `until` bigint(20) NOT NULL,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci ROW_FORMAT=DYNAMIC COMMENT='otpy elections 1';
INSERT INTO `otpy_elections` VALUES
('warmer','a@127.0.0.1/1a2b7872e82.c184c327/10',1798375420933044,1798375422933044);
