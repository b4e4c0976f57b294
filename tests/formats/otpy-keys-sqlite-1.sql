CREATE TABLE otpy_keys (
    horde TEXT NOT NULL, class_name TEXT NOT NULL, key_text TEXT NOT NULL,
    state BLOB NOT NULL, tag TEXT NOT NULL, saved_at TEXT NOT NULL,
    alarm TEXT, failures INTEGER NOT NULL, format INTEGER NOT NULL DEFAULT 1,
    identity BLOB NOT NULL, horde_id TEXT NOT NULL, id TEXT NOT NULL PRIMARY KEY);
CREATE INDEX otpy_keys_alarm ON otpy_keys (horde_id, alarm, id) WHERE alarm IS NOT NULL;
INSERT INTO otpy_keys VALUES ('carts', 'tests.horde.test_key_table.Cart', 'ann', x'07',
    '5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e', '2026-12-28 04:00:00', '2027-01-15 08:00:00.250000', 2, 1,
    x'93009208bf74657374732e686f7264652e746573745f6b65795f7461626c653a43617274a3616e6e',
    '7c906d4fe920249f', '7c906d4fe920249f72e35efef7a3ffa742bbe7761d662c74971264aeab906669bc0bf6f2');
