"""``horde.refresh_rows`` writes the rows of stored keys, and finds the rows without a key."""

import threading
from uuid import NAMESPACE_URL, UUID, uuid5

import pytest
import sqlalchemy as sa

from otpy import BadArgument, StoreError, aio, horde, task
from otpy.horde._storage.refresh import PAGE
from otpy.horde._storage.table import Table
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.row_shop import (
    NEW,
    ORDERS,
    PATIENCE,
    Bare,
    Order,
    Thing,
    begin_update,
    save_of,
    table_of,
    update,
)
from tests.horde.row_shop import empty_shop as empty_shop
from tests.horde.row_shop import shop as shop


def refresh(cls=Order):
    result = horde.refresh_rows("shop", cls, timeout=PATIENCE)
    return result.refreshed, result.failed, result.orphans


def store_without_rows(db, by_key, cls=Order):
    writes = [save_of(key, state, cls) for key, state in by_key.items()]
    assert db.table("shop").write(writes) == [True] * len(writes)


def test_it_fills_and_repairs_the_table_without_touching_a_key(shop, db, monkeypatch):
    assert refresh() == (0, {}, [])
    store_without_rows(db, {"missing": NEW, "stale": NEW, "draft": {"status": "draft"}})
    store_without_rows(db, {"other": NEW}, Bare)
    db.sql(
        "INSERT INTO orders (number, status, note) VALUES ('stale', 'old', 'call back'), "
        "('draft', 'old', ''), ('other', 'old', '')",
        "UPDATE otpy_keys SET saved_at = '2020-01-01 00:00:00'",
    )
    started = []
    monkeypatch.setattr(Order, "init", lambda _, key: started.append(key))
    query = "SELECT * FROM otpy_keys WHERE class_name LIKE '%Order' ORDER BY id"
    before = db.sql(query)
    for _ in range(2):
        assert refresh() == (3, {}, ["other"])
        assert db.sql("SELECT number, status, note FROM orders ORDER BY number") == [
            ("missing", "new", "none yet"),
            ("other", "old", ""),
            ("stale", "new", "call back"),
        ]
    assert (len(before), db.sql(query), started) == (3, before, [])


@only("sqlite")
def test_it_fills_the_column_that_an_older_function_has_left_out(shop):
    known = ["status"]
    shop.keep_things_in(ORDERS, lambda state: {name: state[name] for name in known})
    update("a", Thing, status="paid", coupon="TEN")
    assert shop.row("a", "status, coupon") == ("paid", None)
    known.append("coupon")
    refresh(Thing)
    assert shop.row("a", "status, coupon") == ("paid", "TEN")


def test_a_save_or_deletion_after_the_read_of_a_state_wins(shop, db):
    has_read, may_write = threading.Event(), threading.Event()

    def slow_row(state):
        if not has_read.is_set():
            has_read.set()
            may_write.wait(PATIENCE)
        return state

    shop.keep_things_in(ORDERS, slow_row)
    store_without_rows(db, dict.fromkeys(["saved", "deleted", "idle"], NEW), Thing)
    refreshing = task.async_(refresh, Thing)
    assert has_read.wait(PATIENCE)
    update("saved", Thing, cents=1)
    horde.delete("shop", (Thing, "deleted"))
    may_write.set()
    assert task.await_(refreshing, PATIENCE)[1:] == ({}, [])
    assert db.sql("SELECT number, cents FROM orders ORDER BY 1") == [("idle", 0), ("saved", 1)]


@only("sqlite")
def test_it_repeats_a_row_whose_state_was_saved_meanwhile(shop, db):
    # A save leaves the row alone if its values are the same as in the server's previous save.
    meanwhile = [save_of("a", NEW | {"cents": 1}, Thing, expected="1", tag="2")]

    def row_after_a_save(state):
        if meanwhile:
            assert db.table("shop").write([meanwhile.pop()]) == [True]
        return state

    shop.keep_things_in(ORDERS, row_after_a_save)
    store_without_rows(db, {"a": NEW}, Thing)
    assert refresh(Thing) == (1, {}, [])
    assert shop.row("a") == ("new", 1)


def test_no_writer_beside_it_fails(shop, db):
    keys = [f"k{number}" for number in range(60)]
    store_without_rows(db, dict.fromkeys(keys, NEW))
    refreshing = task.async_(refresh)
    for cents in range(1, 6):
        task.await_many([begin_update(key, cents=cents) for key in keys[::6]], PATIENCE)
    assert task.await_(refreshing, PATIENCE) == (60, {}, [])
    shop.assert_in_step()


def test_it_names_the_keys_that_fail_and_writes_the_others(shop, db, caplog):
    bad = {"bug": NEW | {"status": "bug"}, "check": NEW | {"cents": -1}, 7: NEW, "damaged": NEW}
    store_without_rows(db, {"good": NEW, **bad})
    db.sql("UPDATE otpy_keys SET state = '' WHERE key_text = 'damaged'")
    refreshed, failed, orphans = refresh()
    assert (refreshed, failed.keys(), orphans) == (1, bad.keys(), [])
    assert "a bug in the function" in failed["bug"]
    assert "the table orders refuses the row" in failed["check"]
    assert db.sql("SELECT number FROM orders") == [("good",)]
    assert "has failed for 4 of the keys" in caplog.text


@only("postgres", "mariadb", "mysql")
def test_it_names_a_row_that_stays_locked(shop, db):
    update("locked", cents=1)
    store_without_rows(db, {"free": NEW})
    with shop.transaction("UPDATE orders SET status = 'edited'"):
        refreshed, failed, _ = refresh()
    assert (refreshed, [*failed]) == (1, ["locked"])
    assert "has locked the row" in failed["locked"]
    assert refresh() == (2, {}, [])
    shop.assert_in_step()


# Rows without a key.


class Prefixed(sa.TypeDecorator):
    """Its keys have another type than its column."""

    impl = sa.String(40)
    cache_ok = True

    def process_bind_param(self, value, dialect):
        return f"no-{value}"

    def process_result_value(self, value, dialect):
        return UUID(value.removeprefix("no-"))


def uuid_of(number):
    return uuid5(NAMESPACE_URL, str(number))


def text_of(number):
    return f"{'aBé%:'[number % 5]}{number}"


KINDS = {  # the types of the key's columns, and the key for a number
    "int": ([sa.BigInteger], lambda number: 2 * number - 99),
    "str": ([sa.String(20)], text_of),
    "padded": ([sa.CHAR(20)], text_of),
    "bytes": (
        [sa.LargeBinary().with_variant(sa.VARBINARY(16), "mysql")],
        lambda n: uuid_of(n).bytes,
    ),
    "uuid": ([sa.Uuid], uuid_of),
    "uuid as str": ([sa.Uuid(as_uuid=False)], lambda number: str(uuid_of(number))),
    "tuple": ([sa.String(20), sa.Uuid], lambda number: (text_of(number % 3), uuid_of(number))),
    "decorated": ([Prefixed], uuid_of),
}


@only("sqlite", "postgres", "mariadb", "mysql")
@pytest.mark.parametrize("kind", KINDS)
def test_it_finds_exactly_the_orphans_on_all_pages(empty_shop, db, kind):
    types, key_of = KINDS[kind]
    things = table_of(*(sa.Column(f"k{at}", x, primary_key=True) for at, x in enumerate(types)))
    empty_shop.keep_things_in(things)
    keys = [*map(key_of, range(PAGE + 30))]
    stored, orphans = keys[:20], keys[20:]
    store_without_rows(db, {key: {} for key in stored}, Thing)
    empty_shop.run(things.insert().values([x if kind == "tuple" else (x,) for x in orphans]))
    refreshed, failed, found = refresh(Thing)
    assert (refreshed, failed, sorted(found)) == (20, {}, sorted(orphans))
    horde.delete("shop", (Thing, stored[0]))
    assert db.sql("SELECT count(*) FROM things") == [(len(keys) - 1,)]


def test_in_a_table_by_name_uuids_and_nulls_are_no_orphans(empty_shop, db):
    kind = "UUID" if db.kind == "postgres" else "VARCHAR(36)"
    db.sql(
        f"CREATE TABLE things (id {kind} UNIQUE, cents INT)",
        f"INSERT INTO things VALUES (NULL, 0), ('{uuid_of(0)}', 0)",
    )
    empty_shop.keep_things_in("things", key="id")
    update(uuid_of(1), Thing, cents=1)
    refreshed, failed, [orphan] = refresh(Thing)
    assert (refreshed, failed, str(orphan)) == (1, {}, str(uuid_of(0)))


@only("sqlite")
def test_a_key_that_is_deleted_during_the_search_is_no_orphan(shop, db, monkeypatch):
    store_without_rows(db, {"a": NEW})
    tags = Table.tags

    def after_a_deletion(table, groups):
        db.sql("DELETE FROM otpy_keys", "DELETE FROM orders")
        return tags(table, groups)

    monkeypatch.setattr(Table, "tags", after_a_deletion)
    assert refresh() == (1, {}, [])
    assert shop.row("a") is None


# Its callers.


@only("sqlite")
def test_a_coroutine_refreshes_several_pages_of_keys(shop, db):
    store_without_rows(db, {str(number): NEW for number in range(2 * PAGE + 1)})

    async def run():
        return await aio.horde.refresh_rows("shop", Order, timeout=PATIENCE)

    assert task.await_(task.async_(run), PATIENCE).refreshed == 2 * PAGE + 1
    shop.assert_in_step()


@only("sqlite")
def test_it_needs_a_row_a_table_and_a_store(empty_shop):
    with pytest.raises(BadArgument, match=r"Bare has no horde\.Row; add one"):
        refresh(Bare)
    with pytest.raises(StoreError, match=r"orders.*no such table"):
        refresh()
    empty_shop.start(store=None)
    with pytest.raises(BadArgument, match="has no store="):
        refresh()


@only("sqlite")
def test_the_result_counts_the_keys_that_get_no_row(shop):
    update("a", status="draft")
    update("b", status="paid")
    result = horde.refresh_rows("shop", Order, timeout=PATIENCE)
    assert (result.refreshed, result.without_row) == (2, 1)
