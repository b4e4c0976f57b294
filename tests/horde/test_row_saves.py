"""A ``horde.Row`` follows the saved state of its key, however that is saved or deleted."""

import threading

import pytest

from otpy import CallExit, GenServer, MaybeHandled, Ok, StartError, StoreError, gen_server, horde
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Table
from otpy.testing import eventually
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.row_shop import (
    NEW,
    ORDERS,
    PATIENCE,
    AsyncOrder,
    Order,
    Thing,
    ThreadOrder,
    call,
    refusal,
    save_of,
    save_with_row,
    states,
    update,
)
from tests.horde.row_shop import empty_shop as empty_shop
from tests.horde.row_shop import shop as shop


def test_a_row_follows_calls_tasks_alarms_and_the_deletion(shop):
    call("a", Order.get())
    assert shop.row("a") is None
    for cents in range(1, 6):
        update("a", cents=cents)
        assert shop.row("a") == ("new", cents)
    call("a", Order.pay("paid"), request_id="once")
    eventually(lambda: shop.row("a") == ("paid", 5))
    call("a", Order.ring("expired"))
    eventually(lambda: shop.row("a") == ("expired", 5))
    call("a", Order.pay("paid"), request_id="once")
    assert shop.row("a") == ("expired", 5)
    update("a", status="draft")
    assert shop.row("a") is None
    update("a", status="back")
    assert shop.row("a") == ("back", 5)
    horde.delete("shop", (Order, "a"))
    assert (shop.row("a"), states()) == (None, {})


@only("sqlite")
@pytest.mark.parametrize("cls", [Order, ThreadOrder, AsyncOrder])
def test_each_kind_of_process_writes_its_row_and_survives_a_refusal(shop, cls):
    update("a", cls, cents=1)
    assert "a bug in the function" in refusal("a", cls, status="bug")
    assert "CHECK" in refusal("a", cls, cents=-1)
    update("a", cls, status="paid")
    assert shop.row("a") == ("paid", 1)
    call("a", cls.finish(), cls)
    assert shop.row("a") is None


@only("sqlite")
def test_a_refused_call_runs_four_times_if_it_has_an_id(shop):
    runs = []
    shop.keep_things_in("orders", lambda state: runs.append(state) or state or None)
    for request_id, count in ((None, 1), ("once", 4)):
        values = {"status": f"run {count} times", "cents": -1}
        with pytest.raises(MaybeHandled, match="CHECK"):
            call("a", Thing.update(values), Thing, request_id=request_id)
        assert runs.count(values) == count


class Guarded(GenServer):
    listing = horde.Row(ORDERS, lambda cents: {"status": "guarded", "cents": cents})

    def init(self, key):
        return Ok({"lock": threading.Lock(), "cents": horde.handed_over(0)})

    def hand_off(self, state):
        return state["cents"]

    @gen_server.request
    def add(self, state):
        state["cents"] += 1


@only("sqlite")
def test_the_function_gets_what_hand_off_returns(shop):
    for cents in (1, 2):
        call("a", Guarded.add(), Guarded)
        assert shop.row("a") == ("guarded", cents)
        horde.stop("shop", (Guarded, "a"))


@only("sqlite")
def test_the_function_cannot_change_the_state(shop):
    shop.keep_things_in(ORDERS, lambda state: {"status": state["steps"].pop()})
    update("a", Thing, steps=["new", "paid"])
    assert shop.row("a", "status") == ("paid",)
    assert call("a", Thing.get(), Thing) == states(Thing)["a"] == {"steps": ["new", "paid"]}


def test_an_edit_lasts_until_the_result_of_the_function_changes(shop, db):
    update("a", cents=1)
    db.sql("UPDATE orders SET status = 'edited', note = 'call back'")
    update("a", lines=["tea"])
    assert shop.row("a", "status, note") == ("edited", "call back")
    assert call("a", Order.get())["status"] == "new"
    update("a", cents=2)
    assert shop.row("a", "status, note") == ("new", "call back")
    db.sql("DELETE FROM orders")
    update("a", cents=3)
    assert shop.row("a", "cents, note") == (3, "none yet")


# Saves that lose a race, or their answer.


@pytest.mark.parametrize("keys", ["a", "abc"])
def test_a_superseded_or_repeated_write_leaves_the_row_alone(shop, db, keys):
    table = db.table("shop")

    def saves(cents, expected, tag):
        return [save_with_row(table, x, NEW | {"cents": cents}, Order, expected, tag) for x in keys]

    assert table.write(saves(1, None, "1")) == [True] * len(keys)
    drafts = [save_with_row(table, key, {"status": "draft"}, Order, "0") for key in keys]
    deletions = [one._replace(row=None) for one in drafts]
    for late in (saves(2, None, "1"), saves(2, "0", "1"), saves(2, "0", "2"), drafts, deletions):
        assert table.write(late) == [False] * len(keys)
        assert db.sql("SELECT cents FROM orders") == [(1,)] * len(keys)
    mixed = [save_with_row(table, "new", NEW), save_with_row(table, "gone", NEW, Order, "0")]
    assert table.write(mixed + saves(2, "0", "2")) == [True, False] + [False] * len(keys)
    shop.assert_in_step()


def test_after_a_lost_answer_the_row_is_never_ahead_of_the_state(shop, db, monkeypatch):
    update("a", cents=1)
    write = Table.write
    seen = []
    has_committed, has_next_change = threading.Event(), threading.Event()

    def losing(table, writes):
        [result] = write(table, writes)
        seen.append((result, *db.sql("SELECT cents FROM orders")[0]))
        if len(seen) == 1:
            has_committed.set()
            has_next_change.wait(PATIENCE)
            raise StoreError("the answer is lost")
        return [result]

    monkeypatch.setattr(Table, "write", losing)
    horde.cast("shop", (Order, "a"), Order.update({"cents": 2}))
    assert has_committed.wait(PATIENCE)
    horde.cast("shop", (Order, "a"), Order.update({"cents": 1}))
    has_next_change.set()
    assert call("a", Order.get())["cents"] == 1
    assert seen[:2] == [(True, 2), (False, 2)]
    assert shop.row("a") == ("new", 1)


@only("sqlite")
def test_a_key_writes_its_row_again_after_another_program_has_saved_it(shop, db):
    update("a", cents=1)
    table = db.table("shop")
    [(tag,)] = db.sql("SELECT tag FROM otpy_keys WHERE key_text = 'a'")
    assert table.write([save_with_row(table, "a", NEW | {"cents": 2}, Order, tag)]) == [True]
    update("a", cents=1)
    assert shop.row("a") == ("new", 1)


# With a save_interval.


@only("sqlite")
def test_with_an_interval_a_bad_value_costs_no_earlier_change(shop):
    shop.start(save_interval=3600)
    update("a", cents=1)
    assert shop.row("a") is None
    assert "a bug in the function" in refusal("a", status="bug")
    update("a", status="paid")
    assert "coupon" in refusal("a", coupon={"a set"})
    horde.stop("shop", (Order, "a"))
    assert shop.row("a") == ("paid", 1)


def test_a_stop_writes_the_rows_of_unsaved_changes_early(shop, monkeypatch, caplog):
    shop.start(save_interval=3600)
    for cents in range(-1, 9):
        update(str(cents), cents=cents, status="open")
    submit = TableQueue.submit
    early = []

    def noting(queue, kind, jobs):
        early.extend(jobs)
        submit(queue, kind, jobs)

    monkeypatch.setattr(TableQueue, "submit", noting)
    shop.start()
    assert sum(job.subject.user_row is not None for job in early) == 10
    assert sorted(states()) == [*"012345678"]
    shop.assert_in_step()
    assert "the table orders refuses the row" in caplog.text


# Deletions.


def add_parcel(db, rule=""):
    db.sql(
        "CREATE TABLE parcels (number VARCHAR(20), "
        f"FOREIGN KEY (number) REFERENCES orders (number) {rule})",
        "INSERT INTO parcels VALUES ('a')",
    )


def test_a_foreign_key_to_the_row_protects_the_key(shop, db):
    update("a", cents=1)
    add_parcel(db)
    with pytest.raises(CallExit, match=r"(?i)foreign key"):
        horde.delete("shop", (Order, "a"))
    with pytest.raises(MaybeHandled, match=r"(?i)foreign key"):
        call("a", Order.finish())
    update("a", status="paid")
    assert shop.row("a") == ("paid", 1)
    db.sql("DELETE FROM parcels")
    horde.delete("shop", (Order, "a"))
    assert (shop.row("a"), states()) == (None, {})


@only("sqlite")
def test_a_deletion_after_a_call_with_an_id_ends_when_the_foreign_key_is_gone(shop, db, caplog):
    update("a", cents=1)
    add_parcel(db)
    call("a", Order.finish(), request_id="once")
    eventually(lambda: "FOREIGN KEY" in caplog.text)
    shop.assert_in_step()
    db.sql("DELETE FROM parcels")
    assert call("a", Order.get()) == NEW
    assert shop.row("a") is None


def test_a_cascade_of_the_database_follows_a_deletion_but_no_update(shop, db):
    update("a", cents=1)
    add_parcel(db, "ON DELETE CASCADE")
    shop.start()  # SQLite must be told about foreign keys in each connection
    update("a", cents=2)
    assert db.sql("SELECT * FROM parcels") == [("a",)]
    call("a", Order.finish())
    assert db.sql("SELECT * FROM parcels") == []


def test_after_a_cascade_to_the_row_changes_are_refused_until_the_state_drops_the_id(shop, db):
    db.sql("INSERT INTO customers VALUES (1)")
    update("a", customer=1)
    db.sql(
        "PRAGMA foreign_keys = ON" if db.kind == "sqlite" else "SELECT 1", "DELETE FROM customers"
    )
    assert shop.row("a") is None
    assert "foreign key" in refusal("a", cents=1).lower()
    update("a", customer=None)
    assert shop.row("a") == ("new", 0)


def test_a_key_that_cannot_start_is_deleted_together_with_its_row(shop, db):
    update("a", cents=1)
    update("b", cents=2)
    horde.stop("shop", (Order, "a"))
    db.sql("UPDATE otpy_keys SET state = '' WHERE key_text = 'a'")
    with pytest.raises(StartError):
        call("a", Order.get())
    add_parcel(db)
    with pytest.raises(StoreError, match=r"(?i)foreign key"):
        horde.delete("shop", (Order, "a"))
    assert (Order, "a") in horde.stored_keys("shop", Order)
    db.sql("DELETE FROM parcels")
    horde.delete("shop", (Order, "a"))
    assert [*states()] == ["b"]
    shop.assert_in_step()


@only("sqlite")
def test_an_older_key_that_can_have_no_row_can_still_be_deleted(shop, db):
    update("7", cents=1)
    db.table("shop").write([save_of(7, NEW), save_of("a", NEW | {"status": "bug"})])
    horde.delete("shop", (Order, 7))
    horde.delete("shop", (Order, "a"))
    assert [*states()] == ["7"]
    shop.assert_in_step()
