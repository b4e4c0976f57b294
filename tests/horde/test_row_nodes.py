"""``horde.Row`` on several nodes, simulated and real, and the classes that cannot have one."""

import pytest

from otpy import BadArgument, MaybeHandled, StartError, StoreRefused, horde, process
from otpy._distribution.codec import decode
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.sql import Locked, RowRefused
from otpy.horde._storage.table import Table
from otpy.horde.dynamic_supervisor import members
from otpy.testing import eventually
from tests.horde.carts import Store, start
from tests.horde.key_shop import A, B, C
from tests.horde.key_shop import shop as shop
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.row_shop import (
    METADATA,
    NEW,
    ORDERS,
    PATIENCE,
    Bare,
    Order,
    Thing,
    call,
    engine_of,
    save_of,
    update,
)
from tests.horde.stored_shop import URL, stored


class Unlisted(Order):
    row = None


class SavesItself(Store, Order):
    pass


class Reported:
    report = horde.Row("reports", dict)


class HasTwo(Reported, Order):
    pass


@pytest.mark.parametrize(
    ("base", "words"), [(Order, "keep one of them"), (Store, "remove load_state and save_state")]
)
def test_a_second_row_or_save_state_fails_the_definition_of_the_class(base, words):
    with pytest.raises(BadArgument, match=words):

        class Wrong(base):
            report = horde.Row("reports", dict)


@pytest.mark.parametrize(
    ("cls", "store", "words"),
    [
        (HasTwo, URL, "keep one of them"),
        (SavesItself, URL, "remove load_state and save_state"),
        (Order, None, r'has no store=.*child_spec\(name="carts", store=URL\)'),
    ],
)
def test_a_row_that_cannot_be_written_fails_the_first_request(shop, cls, store, words):
    s = shop(cls, hosts="a", store=store)
    for send in (s.call, s.cast):
        with pytest.raises(BadArgument, match=words):
            send(A, Bare.get())
    with pytest.raises(BadArgument if store else StartError, match=words):
        s.call(B, Bare.get(), timeout=1)


def test_a_subclass_can_do_without_the_row(shop):
    assert shop(Unlisted).call(A, Bare.get()) == NEW


def test_a_simulation_runs_the_function_and_checks_its_names(shop, monkeypatch):
    monkeypatch.setattr(Thing, "row", horde.Row(ORDERS, dict))
    s = shop(Thing, hosts="a", store=URL)
    s.call(B, Bare.update({"cents": -1}))  # there is no table, and so no constraint
    with pytest.raises(MaybeHandled, match="has no field 'cent'"):
        s.call(B, Bare.update({"cent": 1}))
    with pytest.raises(MaybeHandled, match="does not fit its columns"):
        s.call(B, Bare.update({"cents": 1}), key=7)
    assert stored(s) == {"ann": {"cents": -1}}
    result = s.sim.call(B, horde.refresh_rows, "carts", Thing)
    assert result == horde.RefreshedRows(refreshed=1, without_row=0, failed={}, orphans=[])
    s.sim.call(B, horde.delete, "carts", (Thing, "ann"))
    assert stored(s) == {}


@pytest.mark.parametrize("fault", [RuntimeError, RowRefused, StoreRefused, Locked])
@pytest.mark.parametrize(
    ("cause", "options"), [("pay", {}), ("ring", {}), ("ring", {"save_interval": 1})]
)
def test_an_alarm_or_a_task_whose_row_keeps_failing_backs_off(
    shop, monkeypatch, quiet_log, fault, cause, options
):
    attempts = []
    is_broken = True
    write = Table.write

    def fails(status):
        if is_broken and status == "done":
            attempts.append(status)
        return is_broken and status == "done"

    def function(order):
        if fault is RuntimeError and fails(order.get("status")):
            raise fault
        return None  # noqa: RET501

    def refusing(table, writes):
        if writes[0].child[0] is Thing and fails(status_in(writes[0])):
            return [fault("no")]
        return write(table, writes)

    monkeypatch.setattr(Thing, "row", horde.Row(ORDERS, function))
    monkeypatch.setattr(Table, "write", refusing)
    s = shop(Thing, hosts="a", store=URL, **options)
    s.call(A, getattr(Bare, cause)("done"))
    s.sim.let_pass(30)
    assert 2 <= len(attempts) <= 50
    is_broken = False
    s.sim.let_pass(60)
    assert stored(s)["ann"]["status"] == "done"


def status_in(write):
    return decode(unpacked(write.row.state, None)[0]).get("status")


def test_a_deletion_that_keeps_failing_backs_off(shop, monkeypatch, quiet_log):
    attempts = []
    write = Table.write

    def refusing(table, writes):
        if writes[0].child[0] is Order and writes[0].row is None:
            attempts.append(writes)
            return [RowRefused("a foreign key")]
        return write(table, writes)

    monkeypatch.setattr(Table, "write", refusing)
    s = shop(Order, hosts="a", store=URL)
    s.sim.call(
        A, lambda: horde.call("carts", (Order, "ann"), Bare.finish("carts"), request_id="once")
    )
    s.begin(B, Bare.get())
    s.sim.let_pass(30)
    assert 2 <= len(attempts) <= 50


def test_after_a_move_with_unsaved_changes_a_bad_value_costs_none_of_them(shop, monkeypatch):
    s = shop(Order, hosts="a", store=URL, save_interval=3600)
    s.call(C, Bare.update({"cents": 1}))
    s.sim.call(B, process.spawn, lambda: (start(store=URL, save_interval=3600), process.sleep(999)))
    s.sim.let_pass(1)
    write = Table.write

    def locked_on_a(table, writes):
        is_locked = process.self_pid().node == A
        return [Locked("locked")] * len(writes) if is_locked else write(table, writes)

    monkeypatch.setattr(Table, "write", locked_on_a)
    s.stop_node(A)
    s.sim.let_pass(10)
    s.call(C, Bare.update({"coupon": "kept"}))
    with pytest.raises(MaybeHandled, match="a bug in the function"):
        s.call(C, Bare.update({"status": "bug"}))
    assert s.call(C, Bare.get()) == NEW | {"cents": 1, "coupon": "kept"}


def set_cents(cents):
    update("a", cents=cents)


@only("postgres")
def test_a_change_whose_row_is_locked_moves_with_its_key(db, cluster):
    METADATA.create_all(engine_of(db))
    db.table("shop").write([save_of("a", NEW)])
    nodes = cluster(2, modules=[__name__])
    children = [horde.child_spec(name="shop", store=db.url, save_interval=3600)]
    nodes.start("a", children)
    # The node b does not run the horde yet.
    assert nodes.call("b", horde.refresh_rows, "shop", Order, timeout=PATIENCE).refreshed == 1
    nodes.call("b", set_cents, 1, timeout=PATIENCE)
    nodes.start("b", children)
    eventually(lambda: len(nodes.call("a", members, "shop")) == 2)
    staff = db.hold("UPDATE orders SET note = 'seen'")
    nodes.stop("a", PATIENCE)
    assert db.sql("SELECT cents FROM orders") == [(0,)]
    staff.execute("COMMIT")
    assert nodes.call("b", call, "a", Order.get(), timeout=PATIENCE)["cents"] == 1
    nodes.stop("b", PATIENCE)
    assert db.sql("SELECT cents, note FROM orders") == [(1, "seen")]
