"""Members of a horde prove that they have one database."""

import pytest

from otpy import StoreError, horde, process
from otpy.horde import dynamic_supervisor
from otpy.horde._storage.proof_rows import new_proof
from otpy.horde._storage.sqlite import Twin
from otpy.horde._storage.table import Table
from tests.horde.carts import Cart, processes, start
from tests.horde.key_shop import NODES, A, B, C, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL

KEYS = [f"user {number}" for number in range(12)]


class Database(Twin):
    fault = None

    def ask(self, sql, **values):
        if self.fault == "hangs":
            process.sleep(5)
        if self.fault in ("away", "hangs"):
            raise StoreError("it is away")
        return super().ask(sql, **values)

    def write(self, changes):
        if self.fault:
            raise StoreError(self.fault)
        return super().write(changes)

    def rows(self):
        rows = Twin.ask(self, "SELECT key_text FROM otpy_keys WHERE horde = 'carts'")
        return sorted(key for (key,) in rows)


@pytest.fixture
def databases(monkeypatch):
    """The database of each node. That of C differs."""
    by_node = dict.fromkeys((A, B), Database()) | {C: Database()}

    def table_at(store, name):
        database = by_node[process.self_pid().node]
        return Table(name, lambda: database, 1)

    monkeypatch.setattr(dynamic_supervisor, "table_at", table_at)
    return by_node


def homes(s, node):
    return {s.call(node, "pid", key).node for key in KEYS}


def assert_apart(s):
    assert s.problems() == ["horde_other_store"] * 3
    assert homes(s, C) == {C}
    assert homes(s, A) <= {A, B}


def test_each_database_gets_only_the_keys_of_its_own_nodes(shop, databases, caplog):
    s = shop(store=URL)
    for key in KEYS:
        s.call(C, 1, key)
    assert_apart(s)
    s.sim.wait(lambda: (databases[A].rows(), databases[C].rows()) == ([], sorted(KEYS)))
    assert "the same child may run on both" in errors(caplog)[0]
    assert homes(s, A) == {A, B}
    s.sim.kill(C)
    s.sim.wait(lambda: not s.problems())


@pytest.mark.parametrize("fault", ["away", "hangs"])
@pytest.mark.parametrize("options", [{}, {"max_children": 100}])
@pytest.mark.parametrize("seed", range(3))
def test_members_that_met_in_an_outage_part_afterwards(shop, databases, fault, options, seed):
    databases[C].fault = fault
    s = shop(seed=seed, store=URL, **options)
    s.sim.let_pass(4)
    calls = {key: s.begin(C, "pid", key, 1.0) for key in KEYS}
    astray = [key for key in KEYS if not isinstance(s.outcome(calls[key]), Exception)]
    assert len(astray) > 1
    s.cast(C, "early", key=astray[0])
    s.sim.let_pass(1)
    databases[C].fault = None
    s.sim.let_pass(30)
    s.cast(C, "late", key=astray[0])
    assert_apart(s)
    assert s.call(C, "items", astray[0]) == ["late"]
    assert s.call(A, "items", astray[0]) == ["early"]


def test_an_unsaved_change_stays_on_its_side(shop, databases):
    s = shop(store=URL, hosts="ab", save_interval=1.0)
    for key in KEYS:
        s.call(A, 1, key)
    databases[A].fault = "away"
    s.sim.call(C, lambda: start(store=URL))
    s.sim.let_pass(2)
    databases[A].fault = None
    s.sim.wait(lambda: s.problems().count("horde_other_store") == 3)
    databases[A].fault = "away"
    s.stop_node(B)
    s.sim.let_pass(20)
    databases[A].fault = None
    s.sim.let_pass(40)
    assert C not in dict(processes(s.sim)).values()
    assert (databases[A].rows(), databases[C].rows()) == (sorted(KEYS), [])


def test_an_outage_does_not_unite_hordes_that_are_apart(shop, databases):
    s = shop(store=URL)
    homes(s, C)
    databases[A].fault = "away"
    s.sim.let_pass(10)
    assert s.problems().count("horde_other_store") == 3


def test_one_side_that_can_write_is_enough(shop, databases):
    databases[C].fault = "read-only"
    assert_apart(shop(store=URL))


def test_nodes_share_a_database_that_none_can_write(shop, databases, caplog):
    databases[C] = databases[A]
    databases[A].fault = "read-only"
    s = shop(store=URL)
    assert homes(s, C) == {*NODES}
    s.sim.let_pass(70)
    assert "cannot check" in caplog.text


def test_hordes_unite_when_their_databases_turn_out_to_be_one(shop, databases):
    s = shop(store=URL)
    assert s.problems()
    databases[C]._connection = databases[A]._connection
    s.sim.let_pass(20)
    assert (s.problems(), homes(s, C)) == ([], {*NODES})


def test_a_node_whose_horde_has_stopped_sends_nothing_to_another_database(shop, databases):
    s = shop(store=URL, hosts="ab")
    s.sim.call(C, lambda: process.unlink(dynamic_supervisor.start_link(name="carts", store=URL)))
    s.sim.let_pass(1)
    s.sim.call(C, dynamic_supervisor.stop, "carts")
    s.cast(C, 1)
    assert isinstance(s.outcome(s.begin(C, 1, "bob", 5.0)), TimeoutError)
    with pytest.raises(StoreError, match="not reached"):
        s.sim.call(C, lambda: horde.stored_keys("carts", Cart, timeout=1))
    assert databases[A].rows() == []


def test_the_row_of_an_interrupted_proof_is_removed(shop, databases, caplog):
    s = shop(store=URL, hosts="")
    Table("carts", lambda: databases[A]).write([new_proof(s.sim.nodes[A].clock.wall(), 7)])
    s.sim.call(A, lambda: start(store=URL))
    s.sim.let_pass(35)
    assert (databases[A].rows(), caplog.text) == ([], "")
