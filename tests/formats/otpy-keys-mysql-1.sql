CREATE TABLE otpy_keys (
    horde TEXT NOT NULL, class_name TEXT NOT NULL, key_text TEXT NOT NULL,
    state LONGBLOB NOT NULL, tag VARCHAR(72) COLLATE ascii_bin NOT NULL, saved_at DATETIME(6) NOT NULL,
    alarm DATETIME(6), failures INTEGER NOT NULL, format INTEGER NOT NULL DEFAULT 1,
    identity LONGBLOB NOT NULL, horde_id VARCHAR(72) COLLATE ascii_bin NOT NULL, id VARCHAR(72) COLLATE ascii_bin NOT NULL PRIMARY KEY,
    INDEX otpy_keys_alarm (horde_id, alarm, id)) ENGINE InnoDB COLLATE utf8mb4_bin;
INSERT INTO otpy_keys VALUES ('carts', 'tests.horde.test_key_table.Cart', 'ann', x'07',
    '5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e', '2026-12-28 04:00:00', '2027-01-15 08:00:00.250000', 2, 1,
    x'93009208bf74657374732e686f7264652e746573745f6b65795f7461626c653a43617274a3616e6e',
    '7c906d4fe920249f', '7c906d4fe920249f72e35efef7a3ffa742bbe7761d662c74971264aeab906669bc0bf6f2');
