"""Whatever error the database gives for one row, the other rows of its batch are written."""

import pytest

from otpy import StoreError, StoreRefused, horde
from otpy.horde._storage.sql import Locked, MySQL, RowRefused
from otpy.testing import Proxy
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.row_shop import PATIENCE, Thing, save_of, save_with_row, settled, states
from tests.horde.row_shop import empty_shop as empty_shop

# What a trigger does, and the outcome of the row for which it does that.
SQLSTATES = {
    StoreError: ("08006", "25006", "40001", "53100", "55000", "57014", "57P01", "XX000"),
    StoreRefused: ("0A000", "42501", "42P01"),
    Locked: ("40P01", "55P03"),
    RowRefused: ("23514", "ZZ999"),
}
POSTGRES = {f"RAISE SQLSTATE '{code}'": x for x, codes in SQLSTATES.items() for code in codes}
POSTGRES["PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60)"] = StoreError
NUMBERS = {
    StoreError: (1021, 1053, 1290, 1526, 2013, 60000),
    StoreRefused: (1142, 1146),
    Locked: (1213,),
    RowRefused: (1644,),
}
MYSQL = {
    f"SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {number}": outcome
    for outcome, numbers in NUMBERS.items()
    for number in numbers
}
SQLITE = {
    "SELECT RAISE(FAIL, 'no such table')": RowRefused,
    "SELECT RAISE(ROLLBACK, 'database is locked')": RowRefused,
    "SELECT zeroblob(1 << 40)": StoreError,
    "SELECT json_extract('1', 'no such path')": StoreRefused,
}
GOOD = [*range(100, 120)]


@pytest.fixture
def table(empty_shop, db, monkeypatch):
    write = MySQL.write_with_rows

    def write_after_rollback(dialect, changes, rows):
        # After some errors otpy drops the connection, and the database rolls back a moment later.
        # Until then the rows are locked. A durable server would retry, but these tests do not.
        db.sql("SELECT id FROM otpy_keys FOR UPDATE")
        return write(dialect, changes, rows)

    monkeypatch.setattr(MySQL, "write_with_rows", write_after_rollback)
    db.sql("CREATE TABLE things (id INT PRIMARY KEY, cents INT)")
    empty_shop.keep_things_in("things")
    return db.table("shop")


def add_triggers(db, event, actions=None):
    """Let the keys from 0 upwards fail, each in its own way. Return their expected outcomes."""
    actions = actions or {"postgres": POSTGRES, "sqlite": SQLITE}.get(db.kind, MYSQL)
    column = "OLD.id" if event == "DELETE" else "NEW.id"
    when = f"AFTER {event} ON things"
    rules = "".join(f"IF {column} = {key} THEN {x}; END IF; " for key, x in enumerate(actions))
    if db.kind == "postgres":
        deferred = "INITIALLY DEFERRED" if event == "UPDATE" else ""
        db.sql(
            f"CREATE FUNCTION f() RETURNS trigger AS $$ BEGIN {rules} RETURN NULL; END $$ "
            "LANGUAGE plpgsql",
            f"CREATE CONSTRAINT TRIGGER t {when} {deferred} FOR EACH ROW EXECUTE FUNCTION f()",
        )
    elif db.kind == "sqlite":
        for key, action in enumerate(actions):
            db.sql(f"CREATE TRIGGER t{key} {when} WHEN {column} = {key} BEGIN {action}; END")
    else:
        db.sql(f"CREATE TRIGGER t {when} FOR EACH ROW BEGIN {rules} END")
    return dict(enumerate(actions.values()))


def saves(table, keys, cents=1, expected=None):
    return [save_with_row(table, x, {"cents": cents}, Thing, expected, str(cents)) for x in keys]


def transactions_of(table, monkeypatch, before=lambda: None):
    """Return a list that gets the size of each further transaction with the user's table."""
    sizes = []
    write = table._dialect.write_with_rows

    def counted(changes, rows):
        sizes.append(len(changes))
        before()
        return write(changes, rows)

    monkeypatch.setattr(table._dialect, "write_with_rows", counted)
    return sizes


@only("sqlite", "postgres", "mariadb", "mysql")
@pytest.mark.parametrize("event", ["INSERT", "UPDATE", "DELETE"])
def test_any_error_of_a_trigger_fails_only_its_row(table, db, event):
    expected = add_triggers(db, event) | dict.fromkeys(GOOD, True)
    writes = saves(table, expected)
    if event != "INSERT":
        assert {*settled(table, writes).values()} == {True}
        writes = saves(table, expected, cents=2, expected="1")
    if event == "DELETE":
        change = table.user_table(Thing.row).change
        writes = [x._replace(row=None, user_row=change(x.child[1], None)) for x in writes]
    assert settled(table, writes) == expected
    rows = {key: {"cents": cents} for key, cents in db.sql("SELECT * FROM things")}
    assert rows == states(Thing)
    written = {"INSERT": {"cents": 1}, "UPDATE": {"cents": 2}, "DELETE": None}[event]
    assert [key for key in expected if rows.get(key) == written] == GOOD


@only("postgres", "mariadb", "mysql")
def test_a_value_that_cannot_be_parsed_or_has_no_partition_fails_alone(table, db):
    if db.kind == "postgres":
        db.sql("ALTER TABLE things ALTER cents TYPE tsvector USING NULL")
        bad, outcome = saves(table, [999], "note: call"), StoreRefused
    else:
        db.sql("ALTER TABLE things PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (999))")
        bad, outcome = saves(table, [999]), StoreError
    outcomes = settled(table, saves(table, GOOD, "1") + bad)
    assert outcomes == dict.fromkeys(GOOD, True) | {999: outcome}


@only("postgres")
def test_a_row_that_fails_slowly_does_not_fail_the_retries_of_the_others(table, db):
    add_triggers(db, "INSERT", {"PERFORM pg_sleep(2); RAISE query_canceled": StoreError})
    assert settled(table, saves(table, range(4))) == {0: StoreError, 1: True, 2: True, 3: True}


@only("sqlite")
def test_a_row_that_has_failed_is_retried_after_the_others(table, db, monkeypatch):
    add_triggers(db, "INSERT", {"SELECT zeroblob(1 << 40)": StoreError})
    assert settled(table, saves(table, [0])) == {0: StoreError}
    writes = saves(table, [0, *GOOD])
    sizes = transactions_of(table, monkeypatch)
    settled(table, writes)
    assert sizes == [len(GOOD), 1]


@only("sqlite", "postgres", "mariadb", "mysql")
@pytest.mark.parametrize("fault", ["DROP TABLE things", "ALTER TABLE things DROP cents"])
def test_a_fault_of_the_whole_table_is_not_searched_among_its_rows(table, db, monkeypatch, fault):
    writes = saves(table, GOOD)
    sizes = transactions_of(table, monkeypatch)
    db.sql(fault)
    assert all(isinstance(one, StoreError) for one in table.write(writes))
    assert sizes == [len(GOOD)]


@only("postgres", "mariadb", "mysql")
def test_an_outage_is_not_searched_among_the_rows(table, db, monkeypatch):
    proxy = db.stack.enter_context(Proxy(("127.0.0.1", db.server.port)))
    table = db.table("shop", db.url.replace(f":{db.server.port}", f":{proxy.port}"))
    writes = saves(table, GOOD)
    sizes = transactions_of(table, monkeypatch, before=proxy.close)
    with pytest.raises(StoreError, match="otpy_keys cannot be used"):
        table.write(writes)
    assert sizes == [len(GOOD)]


@only("sqlite", "postgres", "mariadb", "mysql")
def test_a_refresh_names_such_rows_but_raises_for_the_whole_table(table, db):
    bad = [key for key, outcome in add_triggers(db, "INSERT").items() if outcome is not Locked]
    bad = bad[::3]
    table.write([save_of(key, {"cents": 1}, Thing) for key in bad + GOOD])
    result = horde.refresh_rows("shop", Thing, timeout=PATIENCE)
    assert (result.refreshed, sorted(result.failed)) == (len(GOOD), bad)
    assert db.sql("SELECT count(*) FROM things") == [(len(GOOD),)]
    db.sql("ALTER TABLE things DROP cents")
    with pytest.raises(StoreError, match=r"the table things .*cents"):
        horde.refresh_rows("shop", Thing, timeout=PATIENCE)
