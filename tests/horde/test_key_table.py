"""The table of keys, in each database."""

import re
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from importlib import import_module
from unittest.mock import patch
from uuid import UUID

import pytest

from otpy import GenServer, formerly, horde
from otpy._distribution.codec import encode_stored
from otpy._simulation.cluster import ClusterSimulation
from otpy.horde._routing.key_values import identity
from otpy.horde._storage import archive, browsing
from otpy.horde._storage._machines.books import Books, Receipt, Task
from otpy.horde._storage.proof_rows import PROOF, new_proof, remove_leftovers
from otpy.horde._storage.row_body import Body, packed
from otpy.horde._storage.row_names import RowNames, renamed
from otpy.horde._storage.sql import Locked, MySQL, Postgres
from otpy.horde._storage.sqlite import Sqlite
from otpy.horde._storage.table import LAST_TIME, MAX_STATE, RowRefused, StateRow, Write, table_at
from otpy.horde._storage.task_rows import COUNTED_BYTES, first_troubled, trouble_text
from otpy.horde._tools import views
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from tests.helpers.paths import FORMATS
from tests.helpers.waiting import until
from tests.horde import task_sql
from tests.horde.key_tables import DATABASE, only
from tests.horde.key_tables import db as db


class Cart(GenServer):
    pass


class Other(GenServer):
    pass


@formerly(["Cart", "Basket"])
class Trolley(GenServer):
    pass


def of(key, cls=Cart):
    return identity((cls, key))


def put(key, expected=None, tag="1", state=b"state", alarm=None, cls=Cart):
    return Write(of(key, cls), (cls, key), expected, tag and StateRow(state, tag, alarm, 0))


def kinds(results):
    return [one if type(one) is bool else type(one) for one in results]


@pytest.fixture
def table(db):
    return db.table()


def test_stored_states_has_each_key_of_a_class_once(db, table, start_supervised):
    table.write([put(key, state=encode_stored([key]), alarm=4e9) for key in range(150)])
    table.write([put(7, cls=Other), put((UUID(int=7), "7", 2**70), cls=Other)])
    db.table("others").write([put(7), put(200)])
    start_supervised(horde.child_spec(name="carts", store=db.url))
    found = sorted(horde.stored_states("carts", Cart), key=lambda one: one.key)
    assert [one.state for one in found] == [[key] for key in range(150)]
    assert (found[0].alarm.timestamp(), found[0].failures) == (4e9, 0)
    assert found[0].saved_at.timestamp() == pytest.approx(time.time(), abs=600)
    assert horde.dynamic_supervisor.which_children("carts") == []
    names = RowNames("carts")
    assert browsing.count(table, browsing.prefixes(names, table, Other)[0]) == 2
    assert [row.state for row in browsing.first_rows(table)] == [b"", b""]
    assert len(browsing.rows_of_keys(names, table, [7, "7", (UUID(int=7), "7", 2**70)])) == 3


def test_a_page_has_only_one_large_state(table):
    table.write([put(key, state=bytes(browsing.PAGE_BYTES)) for key in range(2)])
    names = RowNames("carts")
    prefix = browsing.prefixes(names, table, Cart)[0]
    cursor = None
    for expected in (1, 1, 0):
        rows, cursor = browsing.page(names, table, prefix, cursor, True)
        assert len(rows) == expected
    assert cursor is None


def with_task(key, at, alarm=None, state=b"", **fields):
    task = Task(f"task {key}", "charge", b"", None, None, at, **fields)
    body = Body(encode_stored(state), alarm, Books({task.id: task}))
    write = put(key, state=packed(body), alarm=at or LAST_TIME)
    return write._replace(is_troubled=task.is_troubled)


def task_pages(table, troubled):
    cursor = None
    while True:
        rows, cursor = browsing.task_page(table, troubled, cursor)
        yield [int(browsing.Columns(*row).key_text) for row in rows]
        if cursor is None:
            return


def test_the_pages_of_tasks_have_each_key_with_tasks_once(db, table):
    table.write([with_task(key, None if key < 30 else 4e9 + key % 3 / 7) for key in range(70)])
    table.write([put(key, alarm=3e9) for key in range(100, 130)])
    db.table("others").write([with_task(200, None), with_task(201, 4e9)])
    archive.add(table, [(of(1), {"id": Receipt(4e9, b"", None)})])
    for troubled, keys in ((True, range(30)), (False, range(30, 70))):
        assert sorted(key for page in task_pages(table, troubled) for key in page) == [*keys]
    assert len(browsing.first_rows(table)) == 1


def test_the_pages_of_tasks_can_begin_at_a_time(table):
    table.write([with_task(key, 4e9 + key) for key in range(3)])
    rows, _ = browsing.task_page(table, False, (4e9 + 0.5, "", 8))
    assert [browsing.Columns(*row).key_text for row in rows] == ["1", "2"]


def test_the_problem_counts_the_tasks_of_a_thousand_keys(table):
    table.write([with_task(key, None) for key in range(30)] + [with_task(-1, 4e9)])
    assert "(30 failed or stuck in all)" in trouble_text(*first_troubled(table))
    table.write([with_task(key, None) for key in range(30, 1010)])
    assert "(at least 1,000 failed" in trouble_text(*first_troubled(table))


def test_the_problem_counts_large_rows_without_reading_them_all(table):
    table.write([with_task(key, None, state=bytes(COUNTED_BYTES)) for key in range(3)])
    assert "(at least 3 failed" in trouble_text(*first_troubled(table))


def test_a_page_of_tasks_has_only_one_large_state(table):
    table.write([with_task(key, 4e9 + key, state=bytes(browsing.PAGE_BYTES)) for key in range(2)])
    assert [*task_pages(table, False)] == [[0], [1]]


def test_a_list_has_the_alarms_of_the_user_and_not_those_of_tasks(table):
    table.write([with_task(0, None), with_task(1, 3e9, alarm=4e9), put(2, alarm=5e9)])
    names = RowNames("carts")
    page, _ = browsing.page(names, table, browsing.prefixes(names, table, Cart)[0], None, False)
    rows = sorted(map(browsing.Columns._make, page), key=lambda row: row.key_text)
    assert [views.listed(names, row)["alarm"] for row in rows] == [None, 4e9, 5e9]
    assert rows[2].state == b""
    assert views.detailed(names, rows[0])["state_bytes"] == len(encode_stored(b""))


@only("sqlite")
@pytest.mark.parametrize(
    ("at", "fields", "expected"),
    [
        (1e30, {}, ("pending", 0, 9999, None)),
        (4e9, {"failures": 2, "unfinished": 1, "error": "down"}, ("running", 3, None, "down")),
        (4e9, {"deliveries": 4}, ("stuck", 4, 2096, "its method crashes")),
        (None, {"failures": 5, "error": "down"}, ("failed", 5, None, "down")),
    ],
)
def test_stored_states_has_the_tasks(db, table, start_supervised, at, fields, expected):
    table.write([with_task(0, at, **fields)])
    start_supervised(horde.child_spec(name="carts", store=db.url))
    (task,) = next(horde.stored_states("carts", Cart)).tasks
    year = task.next_attempt and task.next_attempt.year
    assert (task.status, task.attempts, year, task.last_error) == expected


@only("postgres")
def test_postgres_warns_once_of_each_way_to_lose_commits(db, table, caplog):
    table.load([])
    assert re.findall(r"unsafe: with (\w+)", caplog.text) == ["fsync"]
    caplog.clear()
    db.sql("ALTER TABLE otpy_keys SET UNLOGGED")
    other = db.table()
    for one in (other, db.closed_later(other.again())):
        one.load([])
    assert caplog.text.count("SET LOGGED") == 1


@only("mariadb", "mysql")
def test_mysql_warns_of_its_settings_and_a_small_packet_fails_only_large_rows(db, table, caplog):
    settings = "SET GLOBAL max_allowed_packet = {}, GLOBAL innodb_flush_log_at_trx_commit = {}"
    (before,) = db.sql("SELECT @@max_allowed_packet, @@innodb_flush_log_at_trx_commit")
    large = put("large", state=bytes(2**20))
    db.sql(settings.format(2**20, 0))
    try:
        *others, refusal = table.write([*(put(n, state=bytes(400_000)) for n in range(3)), large])
    finally:
        db.sql(settings.format(*before))
    assert kinds([*others, refusal]) == [True, True, True, RowRefused]
    assert "max_allowed_packet = 1048576" in str(refusal)
    for text in ("max_allowed_packet = 1048576", "innodb_flush_log_at_trx_commit = 0"):
        assert caplog.text.count(text) == 1
    with pytest.raises(StoreError, match="has grown"):
        table.write([large])
    assert table.write([large]) == [True]


def test_a_write_changes_only_a_row_with_the_expected_tag(table):
    assert table.load([of("a")]) == [None]
    assert table.load([]) == table.write([]) == []
    assert table.write([put(key) for key in "abcde"]) == [True] * 5
    right = [put("a", "1", "2", b""), put("b", "1", None), put("f")]
    wrong = [put("c", None, "2"), put("d", "0", "2"), put("e", "0", None)]
    missing = [put("g", "1", "2"), put("h", "1", None), put("i", None, None)]
    assert table.write(right + wrong + missing) == [True] * 3 + [False] * 6
    rows = [StateRow(b"", "2", None, 0), None, *[put("c").row] * 4, None, None, None]
    assert table.load([of(key) for key in "abcdefghi"]) == rows
    table.remove(of("a"))
    assert table.load([of("a"), of("c"), of("c")]) == [None, rows[2], rows[2]]


def test_a_single_write_follows_the_same_rules(table):
    for write, is_done in [
        (put("a", "1", "2"), False),
        (put("a", alarm=5.0), True),
        (put("a", None, "2"), False),
        (put("a", "0", "2"), False),
        (put("a", "0", None), False),
        (put("a", "1", "2", bytes(range(256)), 6.5), True),
        (put("a", "2", None), True),
    ]:
        before = table.load([of("a")])
        assert table.write([write]) == [is_done]
        assert table.load([of("a")]) == ([write.row] if is_done else before)


@only("postgres", "mariadb", "mysql")
def test_a_single_write_is_one_statement_in_one_message(db, table, monkeypatch):
    table.write([put("a")])
    driver = import_module(f"otpy._stores.{db.kind.replace('mariadb', 'mysql')}_connection")
    ask = driver.Connection.ask
    messages = []

    def noting(connection, message, *rest):
        statements = (one for one in message.split(";") if "synchronous_commit" not in one)
        messages.append([one.split()[0] for one in statements])
        return ask(connection, message, *rest)

    with table._request() as sql:
        monkeypatch.setattr(driver.Connection, "ask", noting)
        for write in (put("a", "1", "2"), put("a", "2", None)):
            assert sql.write([table._change(write, sql)])
    assert [[x for x in one if x != "SET"] for one in messages] == [["UPDATE"], ["DELETE"]]


@only("postgres", "mariadb", "mysql")
def test_a_single_write_skips_a_locked_row(db, table):
    table.write([put("a"), put("b")])
    db.hold("UPDATE otpy_keys SET failures = 1 WHERE key_text = 'a'")
    for tag in ("2", None):
        with table._request() as sql:  # a wait would end with ``Contended``
            assert sql.write([table._change(put("a", "1", tag), sql)]) == []
        assert kinds(table.write([put("a", "1", tag)])) == [Locked]
    assert table.write([put("b", "1", "2")]) == [True]


@only("mariadb", "mysql")
def test_a_single_write_does_not_go_to_a_former_primary(db, table):
    table.write([put("a")])
    db.sql("SET GLOBAL read_only = 1")
    try:
        with pytest.raises(StoreError, match="read-only"):
            table.write([put("a", "1", "2")])
    finally:
        db.sql("SET GLOBAL read_only = 0")
    assert table.load([of("a")]) == [put("a").row]


@only("sqlite")
def test_sqlite_checks_a_row_without_reading_its_state(db, table):
    db.sql(*Sqlite.schema.split(";"))  # as otpy 0.4 has made it
    table.write([put("a")])
    statements = []
    table._dialect._connection.set_trace_callback(statements.append)
    assert table.tags([[table._id(of("a"))]]) == [["1"]]
    (query,) = [one for one in statements if "FROM otpy_keys" in one]
    assert "COVERING INDEX" in str(db.sql(f"EXPLAIN QUERY PLAN {query}"))
    db.sql(f"DROP INDEX {Sqlite.TAG_INDEX}")  # as the restore of an older backup does
    assert table.tags([[table._id(of("a"))]]) == [["1"]]


def test_keys_classes_and_hordes_are_compared_exactly(db, table):
    keys = ["a", "A", "a ", "ä", "", 1, "1", b"1", (1,), None, "a\0", "😀", "😁", UUID(int=1)]
    keys += ["x" * 10_000, "x" * 10_000 + "y", "'; %s :id \\", -(10**30)]
    writes = [put(key, state=of(key, cls), cls=cls) for key in keys for cls in (Cart, Other)]
    for one in (table, db.table("Carts"), db.table("carts \0")):
        assert one.write(writes) == [True] * len(writes)
        assert one.load([write.identity for write in writes]) == [write.row for write in writes]
        assert sorted(one.keys(Cart, None, 100)) == sorted(map(of, keys))
    readable = db.sql("SELECT horde, class_name, key_text FROM otpy_keys")
    assert ("carts", f"{__name__}.Cart", "😀") in readable


@only("postgres")
@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
def test_a_database_without_unicode_takes_any_key(db, encoding):
    db.sql(f"CREATE DATABASE {db.name}x ENCODING {encoding} LOCALE 'C' TEMPLATE template0")
    table = db.table("😀", db.server.url(database=f"{db.name}x"))
    assert table.write([put("😀"), put("😁")]) == [True, True]


@only("postgres")
def test_a_large_state_is_not_doubled_on_its_way_to_postgres(db, table):
    connection = import_module("otpy._stores.postgres_connection")
    large = put("a", state=bytes(range(256)) * 1000)
    with patch.object(connection, "Query", wraps=connection.Query) as query:
        assert table.write([large]) == [True]
    assert 256_000 < max(len(one.args[1]) for one in query.call_args_list) < 1.4 * 256_000
    assert table.load([of("a")]) == [large.row]


@only("sqlite", "postgres", "mariadb", "mysql")
def test_the_largest_state_fits_and_a_larger_row_fails_alone(table):
    large = put("a", state=bytes(MAX_STATE))
    assert kinds(table.write([large, put("b", state=bytes(2 * MAX_STATE))])) == [True, RowRefused]
    assert table.load([of(key) for key in "abcdef"]) == [large.row, *[None] * 5]


def test_keys_are_listed_in_pages_while_they_are_deleted_and_after_renamings(table):
    table.write([put(key) for key in range(7)] + [put(0, cls=Other)])
    assert table.load([of(0, Trolley)]) == [put(0).row]
    found = [None]
    while page := table.keys(Trolley, found[-1], 3):
        found += page
        table.remove(page[-1])
    assert sorted(found[1:]) == [of(key) for key in range(7)]


def test_alarms_come_in_pages_in_order_and_never_early(db, table):
    times = [0.0, 5.0, 5.0, 5.0, 5.0, 6.0000001, 1_800_000_000.123456, 253_402_300_799.5]
    table.write([put(key, alarm=at) for key, at in enumerate([*times, None])])
    db.table("other").write([put("a", alarm=1.0)])
    times[5], found = 6.000001, []
    while page := table.due(float("inf"), found[-1] if found else None, 2):
        found += page
    assert [one.alarm for one in found] == times
    assert [row.alarm for row in table.load([one.identity for one in found])] == times
    assert (len(set(found)), found[0].text) == (8, f"{__name__}.Cart 0")
    assert [len(table.due(until, None, 9)) for until in (4.9, 5.0, 6.0000009)] == [1, 5, 5]


def test_an_alarm_with_many_attempts_is_found(table):
    table.write([put(n)._replace(row=StateRow(b"state", "1", 100.0 * n, n)) for n in range(4)])
    assert table.failing(300.0, 3) == f"{__name__}.Cart 3, with 3 attempts"
    assert table.failing(299.0, 3) is table.failing(999.0, 4) is None


def test_a_row_that_a_trigger_or_a_constraint_refuses_fails_alone(db, table):
    table.write([put(key, tag=key) for key in "abcd"])
    trigger = "CREATE TRIGGER veto BEFORE UPDATE ON otpy_keys FOR EACH ROW"
    if db.kind == "sqlite":
        db.sql(f"{trigger} WHEN NEW.tag = 'bad' BEGIN SELECT RAISE(FAIL, 'vetoed'); END")
    elif db.kind == "postgres":
        db.sql(
            "CREATE FUNCTION veto() RETURNS trigger AS $$BEGIN RAISE 'vetoed'; END$$ "
            f"LANGUAGE plpgsql; {trigger} WHEN (NEW.tag = 'bad') EXECUTE FUNCTION veto()"
        )
    else:
        signal = "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'vetoed', MYSQL_ERRNO = 30001"
        db.sql(f"{trigger} IF NEW.tag = 'bad' THEN {signal}; END IF")
    db.sql("CREATE UNIQUE INDEX tags ON otpy_keys (tag)")
    writes = [put("a", "a", "1"), put("b", "b", "bad"), put("c", "c", "2"), put("e", None, "d")]
    results = table.write(writes)
    assert kinds(results) == [True, RowRefused, True, RowRefused]
    assert "vetoed" in str(results[1])
    assert [row.tag for row in table.load([of(key) for key in "abcd"])] == [*"1b2d"]


@only("sqlite")
@pytest.mark.parametrize(
    "damage",
    [
        *("state = 'text'", "state = CAST(x'ff' AS TEXT)", "tag = x'00'", "failures = 'x'"),
        *("alarm = 1", "alarm = 'soon'", "alarm = x'00'", "format = 2"),
    ],
)
def test_a_damaged_row_fails_alone_and_can_be_removed(db, table, damage):
    table.write([put(key, alarm=1.0) for key in "ab"])
    db.sql(f"UPDATE otpy_keys SET {damage} WHERE key_text = 'a'")
    assert kinds(table.load([of("a"), of("b")])) == [RowRefused, StateRow]
    (first,) = table.due(2.0, None, 1)
    assert of("b") in [one.identity for one in (first, *table.due(2.0, first, 1))]
    table.remove(of("a"))
    assert table.load([of("a")]) == [None]


@only("sqlite")
def test_a_damaged_identity_is_not_taken_for_a_key(db, table):
    table.write([put("a", alarm=1.0)])
    db.sql("UPDATE otpy_keys SET identity = 7")
    assert [one.identity for one in table.due(2.0, None, 9)] == [b""]
    with pytest.raises(RowRefused, match="damaged identity"):
        table.keys(Cart, None, 9)


@only("postgres", "mariadb", "mysql")
def test_rows_that_an_operator_keeps_locked_fail_alone(db, table):
    table.write([put(key) for key in "abcd"])
    db.sql("CREATE TABLE copied AS SELECT * FROM otpy_keys WHERE key_text = 'c'")
    table.remove(of("c"))
    operator = db.hold(
        "UPDATE otpy_keys SET failures = 1 WHERE key_text = 'a'",
        "DELETE FROM otpy_keys WHERE key_text = 'b'",
        "INSERT INTO otpy_keys SELECT * FROM copied",
    )
    locked = [put("a", "1", "2"), put("b", "1", None), put("c")]
    results = table.write([*locked, put("d", "1", "2"), put("e")])
    assert kinds(results) == [Locked] * 3 + [True] * 2
    assert table.write([put("a"), put("b")]) == [False, False]
    assert table.load([of("a")]) == [put("a").row]
    operator.execute("ROLLBACK")
    assert table.write(locked) == [True] * 3


@only("postgres", "mariadb")
def test_no_session_stays_behind_a_locked_table(db, table):
    table.write([put("a")])
    if db.kind == "postgres":
        operator, unlock = db.hold("LOCK otpy_keys"), "ROLLBACK"
        waiting = "SELECT 1 FROM pg_locks WHERE NOT granted"
    else:
        operator, unlock = db.hold("LOCK TABLES otpy_keys WRITE"), "UNLOCK TABLES"
        waiting = "SELECT 1 FROM information_schema.processlist WHERE state LIKE '%metadata lock'"
    with pytest.raises(StoreError, match="otpy_keys") as raised:
        table.write([put("a", "1", "2")])
    assert raised.type is StoreError
    until(lambda: not db.sql(waiting), 30)
    operator.execute(unlock)
    assert table.write([put("a", "1", "2")]) == [True]


@only("postgres")
def test_a_connection_that_the_server_has_closed_is_replaced(db, table):
    table.write([put("a")])
    sessions = f"pg_stat_activity WHERE application_name = 'otpy' AND datname = '{DATABASE}'"
    db.server.sql(f"SELECT pg_terminate_backend(pid, 30000) FROM {sessions}")
    assert table.write([put("b")]) == [True]


def test_nodes_create_the_table_at_once_and_each_write_has_one_winner(db):
    together = threading.Barrier(4, timeout=60)

    def node(number):
        won = []
        with closing(table_at(db.url, "carts")) as table:
            for step in [(None, "1"), ("1", "2"), ("2", None), (None, "3")]:
                together.wait()
                keys = range(20)[:: 1 if number % 2 else -1]
                while keys:
                    results = table.write([put(key, *step) for key in keys])
                    assert RowRefused not in kinds(results)
                    pairs = list(zip(keys, results, strict=True))
                    won += [(key, step) for key, result in pairs if result is True]
                    keys = [key for key, result in pairs if type(result) is StoreError]
        return won

    with ThreadPoolExecutor(4) as pool:
        won = [one for some in pool.map(node, range(4)) for one in some]
    assert len(won) == len(set(won)) == 80


def test_a_table_that_vanishes_is_not_created_again(db, table):
    other = db.closed_later(table.again())
    table.write([put("a")])
    db.url.unlink() if db.kind == "sqlite" else db.sql("DROP TABLE otpy_keys")
    with pytest.raises(StoreError, match="otpy_keys"):
        table.load([of("a")])
    for one in (table, other):
        with pytest.raises(StoreRefused, match=r"otpy_keys.*vanished.*lose their states"):
            one.write([put("b")])


@pytest.mark.parametrize(
    ("columns", "why"), [("format INTEGER DEFAULT 2", "format 2"), ("id INTEGER", "not made it")]
)
def test_a_newer_or_foreign_table_is_refused(db, table, columns, why):
    db.sql(f"CREATE TABLE otpy_keys ({columns})")
    with pytest.raises(StoreRefused, match=f"otpy_keys.*{why}"):
        table.load([of("a")])


@only("sqlite")
def test_a_damaged_file_is_refused_and_left_alone(db, table):
    db.url.write_text("no database" * 100)
    with pytest.raises(StoreRefused, match=r"otpy_keys.*keys\.db"):
        table.write([put("a")])
    assert db.url.read_text() == "no database" * 100


@only("postgres")
def test_a_role_needs_only_the_rights_to_use_the_table(db):
    db.sql(f"CREATE ROLE {db.name} LOGIN; GRANT USAGE ON SCHEMA public TO {db.name}")
    check_rights(db.table(url=db.server.url(db.name, DATABASE)), db.sql, db.name, Postgres.schema)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["mariadb", "mysql"])
def test_a_user_of_mysql_needs_only_the_rights_to_use_the_table(kind, own_server):
    server = own_server(kind, accounts=True)
    server.sql("CREATE USER shop@'127.0.0.1'")
    server.sql("GRANT SELECT ON jobs.* TO shop@'127.0.0.1'")
    with closing(table_at(server.url_of("shop", "jobs"), "carts")) as table:
        check_rights(table, server.sql, "shop@'127.0.0.1'", MySQL.schema)


def check_rights(table, sql, user, schema):
    with pytest.raises(StoreRefused, match="CREATE TABLE otpy_keys"):
        table.load([of("a")])
    sql(schema)
    with pytest.raises(StoreRefused, match=r"otpy_keys.*denied"):
        table.write([put("a")])
    sql(f"GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_keys TO {user}")
    assert table.write([put("a")]) == [True]


def test_the_manual_has_the_statements_that_create_the_table():
    manual = " ".join(horde.__doc__.split())
    assert " ".join(Postgres.schema.split()) in manual
    assert " ".join(MySQL.schema.split()) in manual


@pytest.mark.every_case
def test_a_table_of_format_1_opens_whole(db, table):
    name = f"otpy-keys-{db.kind.replace('mariadb', 'mysql')}-1.sql"
    db.sql(*(FORMATS / name).read_text().split(";")[:-1])
    assert table.load([of("ann")]) == [StateRow(b"\x07", "5e" * 16, 1_800_000_000.25, 2)]
    assert table.keys(Cart, None, 9) == [of("ann")]
    assert [one.identity for one in table.due(2e9, None, 9)] == [of("ann")]
    assert table.write([put("ann", "5e" * 16)]) == [True]


def test_a_function_may_give_the_address(db, table):
    assert db.table(url=lambda: db.url).write([put("a")]) == [True]
    assert table.load([of("a")]) == [put("a").row]


def test_a_relative_path_is_resolved_once(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.chdir(tmp_path)
        table = table_at("sqlite:///keys.db", "carts")
    assert (table.connections, list(tmp_path.iterdir())) == (1, [])
    with closing(table.again()) as other:
        other.write([put("a")])
    assert (tmp_path / "keys.db").exists()


@pytest.mark.parametrize(
    "store",
    [
        *("", 7, "keys.db", "sqlite://", "sqlite:///:memory:", "sqlite:///file:a?mode=memory"),
        *("redis://:hunter2@127.0.0.1", "mysql://me:hunter2@127.0.0.1"),
    ],
)
def test_a_bad_store_is_refused_without_its_password(store):
    with pytest.raises(BadArgument) as raised:
        table_at(store, "carts")
    assert "hunter2" not in str(raised.value)


def test_a_missing_driver_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "otpy._stores.postgres_connection", None)
    with pytest.raises(StoreRefused, match="pip install"):
        table_at("postgresql://127.0.0.1/shop", "carts")


def test_the_nodes_of_a_simulation_share_a_twin_that_outlasts_them(tmp_path):
    table, write = partial(table_at, tmp_path / "keys.db", "carts"), put("a", alarm=1.0)
    for seed in range(2):
        with closing(ClusterSimulation(seed=seed, nodes=["a@sim", "b@sim"])) as sim:
            assert sim.call("a@sim", lambda: table().write([write])) == [True]
            sim.kill("a@sim")
            sim.restart("a@sim")
            for node in ("a@sim", "b@sim"):
                assert sim.call(node, lambda: table().load([of("a")])) == [write.row]
                assert len(sim.call(node, lambda: table().due(1.0, None, 9))) == 1
    assert not list(tmp_path.iterdir())


def test_the_samples_have_one_row_of_each_class_of_the_horde(db, table):
    table.write([put("a"), put("b"), put("a", tag="2", cls=Other)])
    db.table("lists").write([put("a", tag="3")])
    table.write([new_proof(0.0, 1)])
    assert sorted(row.tag for row in browsing.first_rows(table)) == ["1", "2"]


def test_the_samples_have_a_row_of_each_script(table):
    writes = [put(key, tag=f"{key:032x}-{key % 3:08x}-") for key in range(9)]
    table.write([one._replace(identity=renamed(one.identity, "__main__:Cart")) for one in writes])
    rows = browsing.samples(RowNames("carts"), table)
    assert len({browsing.Columns(*row).tag[32:] for row in rows}) == 3


def test_only_old_rows_of_proofs_are_removed(table):
    young = new_proof(1000.0, 2)
    assert table.write([new_proof(0.0, 1), young]) == [True, True]
    remove_leftovers(table, 1001.0)
    assert table.keys(PROOF, None, 10) == [young.identity]


@only("postgres", "mariadb", "mysql")
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", "SELECT 1"])
def test_the_archive_waits_briefly_for_another_writer_of_a_receipt(db, table, monkeypatch, end):
    entries = [(task_sql.ANN, {"a": task_sql.DONE})]
    archive.add(table, entries)
    db.sql("CREATE TABLE copied AS SELECT * FROM otpy_keys")
    db.sql("DELETE FROM otpy_keys")
    other = db.hold("INSERT INTO otpy_keys SELECT * FROM copied")
    ask = table._dialect.ask

    def ask_and_end(sql, **values):
        rows = ask(sql, **values)
        if sql.startswith("SELECT id, tag"):
            other.execute(end)
        return rows

    monkeypatch.setattr(table._dialect, "ask", ask_and_end)
    (error,) = archive.add(table, entries)
    if end == "SELECT 1":
        assert "its row is locked" in str(error)
    else:
        assert error is None
        assert task_sql.found(table, "a") == [task_sql.DONE]


@pytest.mark.parametrize("check", task_sql.CHECKS)
def test_the_sql_of_tasks_and_receipts(table, check):
    check(table)
