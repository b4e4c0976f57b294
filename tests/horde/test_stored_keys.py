"""Keys in the horde's table: restarts, deleting, listing, and rows that cannot be used."""

import threading

import pytest

from otpy import BadArgument, MaybeHandled, StartError, StoreError, StoreRefused, horde, process
from otpy.horde import dynamic_supervisor
from otpy.horde._storage.table import Table
from tests.distribution.releases import release
from tests.horde.carts import Cart, Locked, SavedCart, Store, Unlocked, processes, start
from tests.horde.key_shop import NODES, A, B, C, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, AsyncBasket, Basket, sql, stored
from tests.horde.stored_shop import batches as batches

pytestmark = pytest.mark.usefixtures("batches")
DAMAGE = "UPDATE otpy_keys SET state = x'c1' WHERE key_text = 'ann'"


def test_a_state_outlives_its_horde_in_a_file(start_supervised, stop_supervised, tmp_path):
    Store.reset()
    for items in (["\0"], ["\0", "\0"]):
        start_supervised(horde.child_spec(name="carts", store=f"sqlite:///{tmp_path}/shop.db"))
        assert horde.call("carts", (Cart, "ann"), "\0") == items
        stop_supervised("carts")


@pytest.mark.parametrize("option", [{"store": "redis://db"}, {"store_concurrency": 0}])
def test_a_bad_option_fails_the_start(node, option):
    with pytest.raises(BadArgument, match="store"):
        dynamic_supervisor.start_link(name="carts", **option)


def test_only_changes_of_classes_without_callbacks_reach_the_table(shop):
    s = shop(Unlocked, store=URL)
    s.call(A, "items", "bob")
    s.call(A, 1)
    s.sim.call(A, horde.call, "carts", (SavedCart, "eve"), 2)
    assert (stored(s), Store.rows) == ({"ann": [1]}, {"eve": ([2], 1)})


def test_a_state_that_cannot_be_sent_fails_the_start_or_its_request(shop):
    with pytest.raises(StartError, match=r"'ann'.* cannot be saved.*hand_off"):
        shop(Locked, store=URL).call(A, "items")
    s = shop(store=URL, hosts="a")
    s.call(A, 1)
    with pytest.raises(MaybeHandled, match=r"state\[1\]"):
        s.call(A, threading.Lock())
    assert s.call(A, 2) == [1, 2]


@pytest.mark.parametrize("cls", [Basket, AsyncBasket])
@pytest.mark.parametrize("failure", ["half", "huge"])
def test_with_an_interval_a_bad_request_costs_no_earlier_change(shop, cls, failure):
    s = shop(cls, store=URL, save_interval=60.0)
    for item in range(4):
        s.call(A, item)
    assert stored(s) == {}
    assert isinstance(s.outcome(s.begin(A, failure)), MaybeHandled)
    assert s.call(A, "items") == [0, 1, 2, 3]


def test_a_deploy_that_adds_the_store_saves_the_states_that_move(shop):
    s = shop(hosts="a")
    s.call(C, 1)
    s.sim.call(B, process.spawn, lambda: (start(store=URL), process.sleep(99)))
    s.sim.let_pass(0.5)
    s.stop_node(A)
    s.sim.let_pass(1.0)
    assert stored(s) == {"ann": [1]}


def test_the_empty_state_of_a_node_without_the_store_does_not_replace_a_row(shop, caplog):
    s = shop(hosts="a", store=URL)
    s.call(C, 1)
    for old, new, options in ((A, B, {}), (B, C, {"store": URL})):
        s.sim.call(new, process.spawn, lambda x=options: (start(**x), process.sleep(99)))
        s.sim.let_pass(0.5)
        s.stop_node(old)
        s.sim.let_pass(1.0)
    assert s.call(C, "items") == [1]
    assert "keeps its stored state" in caplog.text


@pytest.mark.parametrize("end", ["stop", "move"])
def test_an_unreadable_row_fails_its_own_calls_until_it_is_deleted(shop, end):
    s = shop(store=URL)
    home, other, _ = s.places()
    s.call(other, 1)
    sql(s, DAMAGE)
    rows = sql(s, "SELECT * FROM otpy_keys")
    s.stop_node(home) if end == "move" else s.sim.call(A, horde.stop, "carts", (Cart, "ann"))
    s.sim.let_pass(0.5)
    with pytest.raises(StartError, match="Cart 'ann' of the horde carts: the stored state cannot"):
        s.call(other, 2)
    assert sql(s, "SELECT * FROM otpy_keys") == rows
    assert s.call(other, 1, "bob") == [1]
    s.sim.call(other, horde.delete, "carts", (Cart, "ann"))
    assert s.call(other, 3) == [3]


def test_after_a_rollback_a_stored_field_is_not_dropped(shop):
    s = shop(store=URL)
    s.call(
        A, release("@dataclass\nclass Item:\n    price: int\n    color: str = ''").Item(3, "red")
    )
    s.sim.call(A, horde.stop, "carts", (Cart, "ann"))
    release("@dataclass\nclass Item:\n    price: int")
    with pytest.raises(StartError, match="color"):
        s.call(A, 1)


@pytest.mark.parametrize(("factory", "writes"), [("str", 1), ("uuid4", 2)])
def test_a_new_field_is_saved_before_it_is_shown_if_its_default_varies(
    shop, batches, factory, writes
):
    item = (
        "from dataclasses import field\nfrom uuid import uuid4\n@dataclass\nclass Item:\n    n: int"
    )
    s = shop(store=URL)
    s.call(A, release(item).Item(3))
    s.sim.call(A, horde.stop, "carts", (Cart, "ann"))
    release(f"{item}\n    token: object = field(default_factory={factory})")
    assert (s.call(A, "items"), len(batches)) == (stored(s)["ann"], writes)


def test_a_missing_right_fails_calls_with_the_cause_and_keeps_casts(shop, monkeypatch):
    def refuse(*_):
        raise StoreRefused("no right on otpy_keys")

    s = shop(store=URL)
    s.call(A, 1, "bob")
    with monkeypatch.context() as rights:
        rights.setattr(Table, "write", refuse)
        s.cast(A, 2, key="bob")
        with pytest.raises(MaybeHandled, match="no right on otpy_keys"):
            s.call(A, 1)
        rights.setattr(Table, "load", refuse)
        with pytest.raises(StartError, match="no right on otpy_keys"):
            s.call(A, 1)
    assert (s.call(A, "items"), s.call(A, "items", "bob")) == ([], [1, 2])


@pytest.mark.parametrize("cls", [Basket, AsyncBasket])
@pytest.mark.parametrize("interval", [None, 60.0])
@pytest.mark.parametrize("case", ["running", "stopped", "lost answer", "new"])
def test_delete_removes_a_key_after_the_earlier_requests(shop, caplog, cls, interval, case):
    s = shop(cls, store=URL, hosts="ab", save_interval=interval)
    if case != "new":
        s.call(C, 1)
        s.sim.call(C, horde.stop, "carts", (cls, "ann"))
    if case == "running":
        s.cast(C, 2, 3)
    Store.lost_answers = int(case == "lost answer")
    s.sim.call(C, horde.delete, "carts", (cls, "ann"))
    assert (stored(s), processes(s.sim), s.call(C, "items")) == ({}, [], [])
    assert case == "lost answer" or errors(caplog) == []


def test_no_call_fails_beside_deletes(shop):
    s = shop(Basket, store=URL)
    begun = []
    for number in range(30):
        begun.append(s.begin(NODES[number % 3], number))
        if not number % 5:
            s.sim.call(A, process.spawn, horde.delete, "carts", (Basket, "ann"))
        s.sim.let_pass(0.01)
    assert all(number in s.outcome(one) for number, one in enumerate(begun))


def test_a_key_deletes_itself_before_its_reply(shop):
    s = shop(Basket, store=URL)
    s.call(A, 1)
    assert (s.call(A, "delete"), stored(s), s.call(A, 2)) == ("deleted", {}, [2])


def test_a_row_that_an_operator_has_deleted_does_not_return(shop):
    s = shop(store=URL, check_rows=False)
    s.call(A, 1)
    sql(s, "DELETE FROM otpy_keys")
    with pytest.raises(MaybeHandled, match="superseded"):
        s.call(A, 2)
    assert s.call(A, 3) == [3]


def test_any_node_lists_the_stored_keys_while_it_deletes_them(shop):
    s, keys = shop(store=URL, hosts="a"), [None, "a", "A", 1, (1, b"")]
    for key in keys:
        s.call(A, 1, key)
    s.sim.call(A, horde.call, "carts", (Basket, "other"), 1)

    def pages():
        page = [None]
        while page := horde.stored_keys("carts", Cart, after=page[-1], limit=2):
            horde.delete("carts", page[-1])
            yield page

    found = s.sim.call(C, lambda: list(pages()))
    assert [len(page) for page in found] == [2, 2, 1]
    assert {child for page in found for child in page} == {(Cart, key) for key in keys}


def test_a_listing_that_fails_is_not_empty(shop):
    with pytest.raises(BadArgument, match="has no store="):
        shop().sim.call(A, horde.stored_keys, "carts", Cart)
    s = shop(store=URL)
    with pytest.raises(StoreError, match="no connected node runs it"):
        s.sim.call(A, lambda: horde.stored_keys("cards", Cart, timeout=1.0))
    for function, argument in ((horde.stored_keys, SavedCart), (horde.delete, (SavedCart, 1))):
        with pytest.raises(BadArgument, match="has save_state"):
            s.sim.call(A, function, "carts", argument)
    Store.is_away = True
    with pytest.raises(StoreError, match="away"):
        s.sim.call(A, horde.stored_keys, "carts", Cart)


def test_after_a_split_no_process_keeps_an_outdated_state(shop):
    s = shop(store=URL)
    homes = {key: s.places(key)[0] for key in range(6)}
    s.sim.partition([A], [B, C])
    s.sim.let_pass(20.0)
    for key, home in homes.items():
        s.call(home, 1, key)
    s.sim.heal()
    s.sim.wait(s.sim.meshed)
    s.sim.let_pass(3.0)
    assert [s.call(B, "items", key) for key in homes] == [[1]] * 6
