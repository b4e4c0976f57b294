"""A bad or locked row harms only its own key, and a bad table only its own class."""

from datetime import date

import pytest
import sqlalchemy as sa

from otpy import (
    CallTimeout,
    MaybeHandled,
    StartError,
    StoreRefused,
    horde,
    task,
)
from otpy.horde._storage.sql import Locked, MySQL, RowRefused
from otpy.testing import eventually
from tests.horde.key_tables import DATABASE, POOLED, only
from tests.horde.key_tables import db as db
from tests.horde.row_shop import (
    NEW,
    ORDERS,
    PATIENCE,
    Bare,
    Order,
    Thing,
    begin_update,
    call,
    refusal,
    save_of,
    save_with_row,
    settled,
    states,
    table_of,
    update,
)
from tests.horde.row_shop import empty_shop as empty_shop
from tests.horde.row_shop import shop as shop

servers = only("postgres", POOLED, "mariadb", "mysql")
KEYS = [f"k{number}" for number in range(12)]


def test_the_violators_in_a_batch_fail_alone(shop, db):
    update("first", coupon="once")
    bad = {"unique": {"coupon": "once"}, "check": {"cents": -1}, "foreign": {"customer": 9}}
    bad["null"] = {"status": None}
    if db.kind != "sqlite":
        bad |= {"long": {"status": "x" * 21}, "large": {"cents": 2**40}, "text": {"cents": "x"}}
        bad["a key that is too long"] = {}
    if db.kind == "postgres":
        db.sql("ALTER TABLE orders ALTER CONSTRAINT orders_customer_fkey INITIALLY DEFERRED")
        bad["type"] = {"cents": date(2027, 1, 1)}
    table = db.table("shop")
    writes = [save_with_row(table, key, NEW | bad.get(key, {})) for key in (*KEYS, *bad)]
    outcomes = settled(table, [*writes, save_of("bare", NEW, Bare)])
    assert outcomes == dict.fromkeys([*KEYS, "bare"], True) | dict.fromkeys(bad, RowRefused)
    assert {*states()} == {"first", *KEYS}
    shop.assert_in_step()


def test_a_value_that_the_driver_rejects_never_reaches_a_batch(shop, db):
    values = [{"a set"}, {"a": "dict"}]
    values += {"sqlite": [2**63, float("nan")], "postgres": ["a\0"]}.get(db.kind, [float("inf")])
    for number, value in enumerate(values):
        assert "coupon cannot take its value" in refusal(str(number), coupon=value)
    update("0", cents=1)
    shop.assert_in_step()


@only("sqlite")
def test_a_row_that_is_too_large_for_a_batch_is_refused(shop):
    shop.keep_things_in(ORDERS, lambda state: {"status": "x" * state["length"]})
    assert "bytes" in refusal("a", Thing, length=7 * 2**20)


@only("postgres", "mariadb", "mysql")
def test_a_new_row_just_below_the_limit_is_saved(empty_shop, db):
    kind = "BYTEA" if db.kind == "postgres" else "LONGBLOB"
    db.sql(f"CREATE TABLE things (id INT PRIMARY KEY, data {kind})")
    empty_shop.keep_things_in("things")
    update(1, Thing, data=b"x" * 2_900_000)
    assert db.sql("SELECT length(data) FROM things") == [(2_900_000,)]


@only("sqlite")
def test_a_constraint_sees_only_the_last_of_the_states_that_share_a_save(shop, caplog):
    shop.start(save_interval=3600)
    update("a", cents=-1)
    update("a", cents=1)
    shop.stop()
    assert shop.row("a") == ("new", 1)
    assert "refuses" not in caplog.text


def test_the_errors_of_the_database_show_no_values(shop, db, caplog):
    update("first", coupon="9876543's")
    bad = [{"coupon": "9876543's"}, {"cents": -9876543}, {"customer": 9876543}]
    if db.kind != "sqlite":
        bad += [{"cents": "x9876543"}, {"cents": "9876543" * 3}, {"status": "9876543" * 5}]
    # A crash report shows the state, so the values are kept out of that.
    shop.keep_things_in(ORDERS, lambda state: NEW | bad[state["number"]])
    causes = [refusal(str(number), Thing, number=number) for number in range(len(bad))]
    assert all("the table orders refuses the row" in cause for cause in causes)
    assert "9876543" not in str(causes)
    eventually(lambda: all(f"Thing '{at}'" in caplog.text for at in range(len(bad))))
    assert "9876543" not in caplog.text


@only("postgres")
def test_row_level_security_refuses_single_rows(shop, db):
    update("hidden", status="secret")
    update("frozen", status="closed")
    db.sql(
        f"CREATE ROLE {db.name} LOGIN; GRANT USAGE ON SCHEMA public TO {db.name}",
        f"GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_keys, orders TO {db.name}",
        "ALTER TABLE orders ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY visible ON orders USING (status <> 'secret')",
        "CREATE POLICY open ON orders AS RESTRICTIVE FOR UPDATE USING (status <> 'closed')",
    )
    table = db.table("shop", db.server.url(db.name, DATABASE))
    writes = [save_with_row(table, key, NEW | {"status": key}) for key in ("open", "secret")]
    assert settled(table, writes) == {"open": True, "secret": RowRefused}
    shop.start(store=db.server.url(db.name, DATABASE))
    assert "row-level security" in refusal("open", status="secret")
    refusal("hidden", status="open")
    refusal("frozen", status="open")
    shop.assert_in_step()


@pytest.mark.parametrize("function", [dict, lambda thing: {"status": thing["status"]}])
def test_a_first_state_that_the_table_refuses_fails_no_request_with_an_id(shop, caplog, function):
    shop.keep_things_in(ORDERS, function)
    assert call("a", Thing.get(), Thing, request_id="look") == {}
    assert shop.row("a") is None
    for key in "ab":
        call(key, Thing.update({"status": "paying"}), Thing, request_id="place")
        assert shop.row(key, "status") == ("paying",)
    eventually(lambda: "is saved twice" in caplog.text)
    assert caplog.text.count("is saved twice") == 1

    with pytest.raises(MaybeHandled):  # a change is never saved without its row
        call("c", Thing.update({"cents": 1}), Thing, request_id="place")
    assert states(Thing)["c"] == {}


# Locks.


@servers
@pytest.mark.parametrize("extent", ["row", "rows", "table"])
def test_a_batch_leaves_out_what_is_locked(shop, db, extent):
    table = db.table("shop")
    table.write([save_with_row(table, key, NEW) for key in KEYS])
    lock, locked = {
        "row": ("UPDATE orders SET note = 'x' WHERE number = 'k5'", ["k5"]),
        "rows": ("UPDATE orders SET note = 'x'", KEYS),
        "table": (f"LOCK TABLE orders {'' if db.kind == 'postgres' else 'WRITE'}", [*KEYS, "new"]),
    }[extent]
    writes = [save_with_row(table, key, NEW | {"cents": 1}, Order, "1", "2") for key in KEYS]
    writes += [save_with_row(table, "new", NEW), save_of("bare", NEW, Bare)]
    with shop.transaction(lock) as cursor:
        outcomes = settled(table, writes)
        if db.kind != "postgres":
            cursor.execute("UNLOCK TABLES")
    assert outcomes == dict.fromkeys([*KEYS, "new", "bare"], True) | dict.fromkeys(locked, Locked)
    shop.assert_in_step()
    again = [one for one in writes if one.child[1] in locked]
    assert settled(table, again) == dict.fromkeys(locked, True)
    shop.assert_in_step()


@servers
def test_a_caller_that_has_locked_the_row_waits_for_its_own_commit(shop, node, caplog):
    update("a", cents=1)
    with shop.transaction("UPDATE orders SET note = 'seen' WHERE number = 'a'"):
        waiting = begin_update("a", cents=2)
        eventually(lambda: "commit it before the call" in caplog.text)
        eventually(lambda: "horde_store" in [one["kind"] for one in node.problems.current()])
        update("b", cents=1)
        with pytest.raises(CallTimeout, match=r"waits for a save.*commit it before the call"):
            horde.call("shop", (Order, "a"), Order.get(), 0.1)
        assert task.yield_(waiting, 0) is None
        assert states()["a"]["cents"] == 1
    task.await_(waiting, PATIENCE)
    assert shop.row("a", "cents, note") == (2, "seen")


@servers
def test_rows_that_others_have_not_committed_hold_up_only_the_keys_that_need_them(shop, db):
    table = db.table("shop")
    values = {"child": {"customer": 1}, "twin": {}, "free": {}}
    writes = [save_with_row(table, key, NEW | values[key]) for key in values]
    twin = "INSERT INTO orders (number, status) VALUES ('twin', 'by hand')"
    with shop.transaction("INSERT INTO customers VALUES (1)", twin):
        child = RowRefused if db.kind == "postgres" else Locked
        assert settled(table, writes) == {"child": child, "twin": Locked, "free": True}
    assert table.write(writes[:2]) == [True, True]
    shop.assert_in_step()


@servers
def test_transactions_that_lock_rows_in_other_orders_meet_no_deadlock(shop):
    def change_all(cents):
        task.await_many([begin_update(key, cents=cents) for key in KEYS], PATIENCE)

    change_all(1)
    for cents in range(2, 6):
        changing = task.async_(change_all, cents)
        for keys in (KEYS, KEYS[::-1]):
            with shop.transaction() as cursor:
                for key in keys:
                    cursor.execute("UPDATE orders SET note = 'staff' WHERE number = %s", [key])
        task.await_(changing, PATIENCE)
    assert {shop.row(key, "cents, note") for key in KEYS} == {(5, "staff")}


@only("postgres")
@pytest.mark.parametrize(
    "lock", ["SELECT FROM orders FOR UPDATE", "LOCK orders", "SELECT FROM otpy_keys FOR UPDATE"]
)
def test_the_retries_of_a_locked_row_keep_its_state_out_of_the_servers_log(shop, db, lock):
    table = db.table("shop")
    settled(table, [save_with_row(table, key, NEW) for key in "abc"])
    large = NEW | {"notes": "x" * 100_000}
    writes = [save_with_row(table, key, large, Order, "1", "2") for key in "ab"]
    if "otpy_keys" in lock:
        writes.append(save_of("c", large, Order, "1", "2"))
    log = db.server.directory / "log"
    with shop.transaction(lock):
        assert {*settled(table, writes).values()} == {Locked}
        size = log.stat().st_size
        for batch in (writes, writes[:1]):
            assert {*settled(db.closed_later(table.again()), batch).values()} == {Locked}
        assert log.stat().st_size - size < 100_000
    assert {*settled(table, writes).values()} == {True}


@only("postgres")
def test_a_locked_partition_holds_up_only_its_own_rows(empty_shop, db):
    db.sql(
        "CREATE TABLE things (id int PRIMARY KEY) PARTITION BY LIST (id)",
        "CREATE TABLE first PARTITION OF things FOR VALUES IN (1)",
        "CREATE TABLE second PARTITION OF things FOR VALUES IN (2)",
    )
    empty_shop.keep_things_in("things")
    table = db.table("shop")
    writes = [save_with_row(table, key, {}, Thing) for key in (1, 2)]
    with empty_shop.transaction("LOCK first"):
        assert settled(table, writes) == {1: Locked, 2: True}


@only("mariadb", "mysql")
def test_a_row_that_somebody_inserts_during_a_save_is_updated(shop, db, monkeypatch):
    message = MySQL._message

    def after_an_insert(*args):
        if not db.sql("SELECT 1 FROM orders"):
            db.sql("INSERT INTO orders (number, status) VALUES ('a', 'by hand')")
        return message(*args)

    monkeypatch.setattr(MySQL, "_message", after_an_insert)
    update("a", cents=1)
    assert shop.row("a") == ("new", 1)


# Migrations that come too late or too early.

RENAMINGS = {
    "orders": ("ALTER TABLE orders RENAME TO away", "ALTER TABLE away RENAME TO orders"),
    "status": (
        "ALTER TABLE orders RENAME COLUMN status TO away",
        "ALTER TABLE orders RENAME COLUMN away TO status",
    ),
}


def test_what_is_missing_at_the_first_use_is_named(shop, db):
    for name, (remove, restore) in RENAMINGS.items():
        db.sql(remove)
        with pytest.raises(StartError, match=f"{name}.*migrate first"):
            call("a", Order.get())
        update(name, Bare, cents=1)
        db.sql(restore)
    update("a", cents=1)
    assert shop.row("a") == ("new", 1)


@pytest.mark.parametrize("name", RENAMINGS)
def test_what_goes_missing_later_harms_only_its_class(shop, db, caplog, name):
    remove, restore = RENAMINGS[name]
    shop.keep_things_in(table_of(sa.Column("id", sa.String(9), primary_key=True)))
    update("a", cents=1)
    table = db.table("shop")
    writes = [save_with_row(table, "order", NEW), save_with_row(table, "thing", {}, Thing)]
    db.sql(remove)
    outcomes = settled(table, [*writes, save_of("bare", NEW, Bare)])
    assert outcomes == {"order": StoreRefused, "thing": True, "bare": True}
    call("a", Order.ring("expired"))  # this leaves the row as it is, but the alarm changes it
    eventually(lambda: "the table orders cannot be written" in caplog.text)
    assert name in refusal("b", cents=1)
    db.sql(restore)
    eventually(lambda: shop.row("a") == ("expired", 1))
    shop.assert_in_step()


@servers
def test_a_new_column_without_a_default_stops_only_new_rows(shop, db):
    update("old", cents=1)
    db.sql(
        "ALTER TABLE orders ADD extra INTEGER NOT NULL DEFAULT 0",
        "ALTER TABLE orders ALTER extra DROP DEFAULT",
    )
    table = db.table("shop")
    [(tag,)] = db.sql("SELECT tag FROM otpy_keys WHERE key_text = 'old'")
    writes = [save_with_row(table, "old", NEW, Order, tag), save_with_row(table, "new", NEW)]
    assert settled(table, writes) == {"old": True, "new": RowRefused}
    update("old", cents=2)
    assert "extra" in refusal("new", cents=1)
    shop.assert_in_step()
