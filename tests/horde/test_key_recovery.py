"""Keys start again without a request, after the loss of their node or of their row's version."""

import pytest

from otpy import MaybeHandled, StartError, Stop, horde
from otpy.horde._key.horde import find
from tests.horde.carts import Cart, SavedCart, Store, processes
from tests.horde.key_shop import A, B, C
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, sql, stored
from tests.horde.stored_shop import batches as batches

pytestmark = pytest.mark.usefixtures("batches")
KEYS = range(20)
TICKED = set()


class Device(Cart, every=1):
    def init(self, key):
        self.key = key
        return super().init(key)

    def handle_tick(self, items):
        TICKED.add(self.key)


class Counting(Device):
    def handle_tick(self, items):
        super().handle_tick(items)
        items.append("tick")


class SavedDevice(Store, Device):
    pass


def add(s, node, item):
    return [s.outcome(s.begin(node, item, key)) for key in KEYS]


@pytest.mark.parametrize("cls", [Device, Counting, SavedDevice])
@pytest.mark.parametrize("options", [{}, {"max_children": 50}], ids=["plain", "entries"])
def test_all_keys_tick_after_a_split(shop, cls, options):
    s = shop(cls, store=URL, **options)
    add(s, A, 1)
    s.sim.partition([A, B], [C])
    s.sim.let_pass(20)
    add(s, C, "items")
    add(s, A, 2)
    s.sim.heal()
    s.sim.wait(s.sim.meshed)
    s.sim.let_pass(8)
    TICKED.clear()
    s.sim.let_pass(1.5)
    assert (sorted(TICKED), len(processes(s.sim))) == ([*KEYS], len(KEYS))


@pytest.mark.parametrize(
    ("statement", "count"), [("UPDATE otpy_keys SET tag = 'f0'", 1), ("DELETE FROM otpy_keys", 0)]
)
def test_a_superseded_key_starts_again_if_it_has_a_row(shop, statement, count):
    s = shop(store=URL, check_rows=False)
    s.call(A, 1)
    sql(s, statement)
    with pytest.raises(MaybeHandled, match="superseded"):
        s.call(A, 2)
    s.sim.let_pass(1)
    assert len(processes(s.sim)) == count


class NeverSaved(Store, Counting):
    def save_state(self, key, items, version):
        return False


@pytest.mark.parametrize(("rows", "starts"), [({}, 1), ({"ann": ([], 1)}, 4)])
def test_a_key_that_is_superseded_at_each_start_is_given_up(shop, caplog, rows, starts):
    s = shop(NeverSaved, hosts="a")
    Store.rows.update(rows)
    s.begin(A, 1, timeout=0.0001)
    s.sim.let_pass(10)
    assert starts <= caplog.text.count("another process has saved") <= 2 * starts  # a second search
    assert processes(s.sim) == []


def test_a_superseded_key_does_not_stay_one_change_behind(shop):
    s = shop(store=URL, check_rows=False)
    s.call(A, 1)
    sql(s, "UPDATE otpy_keys SET tag = 'f0'")
    s.outcome(s.begin(A, 2))
    s.sim.let_pass(1)
    sql(s, "UPDATE otpy_keys SET tag = 'f1'")
    assert s.call(A, 3) == [1, 3]


def test_after_a_move_an_init_that_refuses_its_key_still_fails_the_call(shop, monkeypatch):
    s = shop(store=URL)
    home, other, _ = s.places()
    monkeypatch.setattr(Cart, "init", lambda *_: Stop("no such user"))
    s.stop_node(home)
    s.sim.let_pass(5)
    with pytest.raises(StartError, match="no such user"):
        s.call(other, 1)


@pytest.mark.parametrize("cls", [Cart, SavedCart])
def test_a_recovered_key_shows_what_its_old_node_has_saved_since(shop, cls):
    s = shop(cls, store=URL)
    home, *others = s.places()
    s.call(home, 1)
    s.sim.partition([home], others)
    s.sim.wait(lambda: len(processes(s.sim)) == 2)
    s.sim.let_pass(1)
    s.call(home, 2)
    s.sim.kill(home)
    assert s.call(others[0], "items") == [1, 2]


@pytest.mark.parametrize("cls", [Cart, SavedCart])
def test_keys_are_recovered_after_an_outage_and_need_no_entries_meanwhile(shop, cls):
    s = shop(cls, store=URL)
    add(s, A, 1)
    stopped = next(key for key, node in processes(s.sim) if node == C)
    Store.is_away = True
    s.sim.kill(C)
    s.sim.let_pass(20)
    s.sim.call(A, horde.stop, "carts", (cls, stopped))
    assert not find(s.sim.nodes[A], "carts").children.entries
    Store.is_away = False
    s.sim.let_pass(3)
    assert {key for key, node in processes(s.sim) if node != C} == {*KEYS} - {stopped}
    assert [*stored(s).values()] == [[1]] * len(KEYS)
