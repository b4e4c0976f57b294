"""A horde's commits wait for PostgreSQL's disk, even with ``synchronous_commit = off``."""

import pytest

from tests.horde.key_tables import DATABASE, only
from tests.horde.key_tables import db as db
from tests.horde.row_shop import METADATA, NEW, engine_of, save_of, save_with_row

# A deferred trigger runs at the commit, so it sees the setting that the commit obeys.
RECORDER = """CREATE TABLE commits (setting text);
CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS
$$ BEGIN INSERT INTO commits VALUES (current_setting('synchronous_commit')); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER recorder AFTER INSERT OR UPDATE OR DELETE ON otpy_keys
INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION record()"""


@only("postgres", "pgbouncer")
@pytest.mark.parametrize(
    ("given", "used"), [("off", "on"), ("local", "local"), ("remote_apply", "remote_apply")]
)
def test_only_off_is_overruled_and_only_for_each_save(db, given, used, caplog):
    db.sql(f"ALTER DATABASE {DATABASE} SET synchronous_commit = {given}")
    db.stack.callback(db.sql, f"ALTER DATABASE {DATABASE} RESET synchronous_commit")
    METADATA.create_all(engine_of(db))
    table = db.table()
    table.load([])
    db.sql(RECORDER)
    plain = [save_of(key, NEW) for key in "abc"]
    with_rows = [save_with_row(table, key, NEW) for key in "def"]
    for writes in (plain[:1], plain[1:], with_rows[:1], with_rows[1:]):
        assert table.write(writes) == [True] * len(writes)
    table.remove(plain[0].identity)
    assert db.sql("SELECT * FROM commits") == [(used,)] * 7
    connection = table._dialect._database.connection
    assert connection.ask("SHOW synchronous_commit", {}, connection.until + 60) == [[(given,)]]
    assert "synchronous_commit" not in caplog.text
