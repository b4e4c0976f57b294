"""A key without a row is refused if the same id has a row in another type, as "7" is after 7."""

from uuid import UUID

import pytest

from otpy import GenServer, Ok, StartError, StoreError, gen_server, horde, supervisor
from otpy.horde._storage.admission import twins_of
from otpy.horde._storage.table import Table
from tests.horde.key_shop import NODES
from tests.horde.key_shop import shop as shop
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.stored_shop import URL, stored

ID = UUID(int=2**100 + 11)
TWINS = [
    (7, "7"),
    ("-8", -8),
    (ID, str(ID)),
    (str(UUID(int=5)), UUID(int=5)),
    (("eu", 7), ("eu", "7")),
    ((1, ("2", ID), 3), ("1", (2, ID), 3)),
    (tuple(range(30)), tuple(map(str, range(30)))),
]


class Cart(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, items, item=None):
        items.extend([item] if item else [])
        return items


class Wishlist(Cart):
    pass


def add(key, *items, cls=Cart):
    return horde.call("shop", (cls, key), Cart.add(*items), 60)


@pytest.fixture
def start(start_supervised, tmp_path):
    def start(**options):
        store = f"sqlite:///{tmp_path}/shop.db"
        start_supervised(horde.child_spec(name="shop", store=store, **options))

    return start


@only("sqlite", "postgres", "mariadb")
def test_a_twin_is_refused_after_a_restart_and_nothing_is_written(db):
    spec = horde.child_spec(name="shop", store=db.store)
    tree = supervisor.start_link([spec])
    for saved, _ in TWINS:
        add(saved, "tea")
    supervisor.stop(tree)
    db.sql("DELETE FROM otpy_keys WHERE tag = 'admitted'")  # as otpy 0.9 leaves the table
    rows = db.sql("SELECT id, tag FROM otpy_keys ORDER BY id")
    tree = supervisor.start_link([spec])
    try:
        for saved, twin in TWINS:
            with pytest.raises(StartError, match="If you mean that server, use") as caught:
                add(twin, "jam")
            assert f"use {saved!r:.20}" in str(caught.value)
        assert db.sql("SELECT id, tag FROM otpy_keys ORDER BY id") == rows
        assert [add(saved) for saved, _ in TWINS] == [["tea"]] * len(TWINS)
    finally:
        supervisor.stop(tree)


def test_every_node_refuses_a_twin(shop):
    s = shop(Cart, store=URL)
    for number, node in enumerate(NODES * 3):
        s.call(node, Cart.add("tea"), number)
        with pytest.raises(StartError, match=f"the key {number} has one"):
            s.call(node, Cart.add("jam"), str(number))
    assert [*stored(s).values()] == [["tea"]] * 9


@pytest.mark.parametrize("options", [{}, {"save_interval": 1.0}], ids=["each", "interval"])
def test_a_running_server_without_a_row_is_refused_once_its_twin_is_saved(shop, caplog, options):
    s = shop(Cart, store=URL, **options)
    assert s.call(NODES[0], Cart.add(), "7") == []
    s.call(NODES[1], Cart.add("tea"), 7)
    s.sim.let_pass(5.0)
    with pytest.raises(StartError, match="the key 7 has one"):
        s.call(NODES[0], Cart.add("jam"), "7")
    assert stored(s) == {"7": ["tea"]}
    assert "outside this cluster" not in caplog.text


def test_unsaved_changes_are_not_given_up_for_a_twin(shop):
    s = shop(Cart, store=URL, save_interval=10.0)
    s.call(NODES[0], Cart.add("tea"), 7)
    s.sim.let_pass(5.0)
    s.call(NODES[0], Cart.add("jam"), "7")
    s.sim.let_pass(7.0)
    assert stored(s) == {"7": ["tea"]}
    assert s.call(NODES[0], Cart.add("gin"), "7") == ["jam", "gin"]
    s.sim.let_pass(30.0)
    for key, items in [(7, ["tea"]), ("7", ["jam", "gin"])]:  # twins with a row each go on
        s.sim.call(NODES[0], horde.stop, "carts", (Cart, key))
        assert s.call(NODES[0], Cart.add(), key) == items


@pytest.mark.parametrize("options", [{}, {"distribution": "least_loaded"}], ids=["hash", "entries"])
def test_deleting_a_twin_is_refused_and_deleting_the_key_frees_the_twin(start, options):
    start(**options)
    add(7, "tea")
    with pytest.raises(StoreError, match="the key 7 has one"):
        horde.delete("shop", (Cart, "7"))
    assert add(7) == ["tea"]
    horde.delete("shop", (Cart, 7))
    assert add("7", "jam") == ["jam"]


def test_other_keys_are_no_twins(start):
    start()
    keys = (7, "007", " 7", "+7", "٧", "guest", b"7", None, 10**50, "9" * 5000, ID, ID.hex)
    for key in (*keys, (7,), ("7", None), ("guest", "7"), ()):
        assert add(key, "tea") == ["tea"]
    assert add("7", "tea", cls=Wishlist) == ["tea"]


def test_a_new_key_is_looked_for_with_its_twins_in_one_query(start, monkeypatch):
    start()
    add(1, "tea")
    loads = []
    load = Table.load
    monkeypatch.setattr(Table, "load", lambda *given: loads.append(given) or load(*given))
    add((2, "3"), "tea")
    assert len(loads) == 1


def test_the_number_of_twins_is_bounded():
    assert len(twins_of((1, "2", 3, ID))) == 15
    assert len(twins_of((1, "2") * 100)) == 17
