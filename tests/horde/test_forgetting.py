"""Nothing piles up, although the names of nodes never return."""

import pytest

from otpy import process
from otpy._crdt._machines.exchange import ABSENCE_TIMEOUT
from otpy.horde import registry
from otpy.horde._children._machines.entry_index import REMEMBERED_TIME
from otpy.horde._registry import server as registry_server
from tests.horde.shop import A, B, C, running

pytestmark = pytest.mark.usefixtures("quiet_log")


def test_children_that_begin_and_end_after_the_death_of_a_node_are_forgotten_in_a_minute(shop):
    sim = shop()
    sim.kill(C)
    sim.let_pass(3.0)
    for user in range(10):
        sim.ask(A, "terminate_child", sim.cart(user))
    sim.let_pass(REMEMBERED_TIME + 3.0)
    for node in (A, B):
        children = sim.children_of(node)
        assert not children.entries
        assert not children.tombstones


def test_children_that_end_in_the_last_minute_of_their_node_are_forgotten(shop):
    sim = shop()
    for user in range(5):
        sim.ask(A, "terminate_child", sim.cart(user, A))
    sim.stop(A)
    sim.let_pass(REMEMBERED_TIME + 15.0)
    children = sim.children_of(B)
    assert not children.entries
    assert {pid.node for pid in children.map.vector} == {B, C}


def test_a_dead_node_leaves_nothing_behind_even_on_nodes_that_never_met_it(shop):
    sim = shop(open_on=(A, B))
    sim.ask(A, "terminate_child", sim.cart("ended", A))
    sim.call(A, process.spawn, hold_key)
    sim.let_pass(1.0)
    sim.kill(A)
    sim.open(C)
    sim.let_pass(10.0)
    sim.stop(B)
    sim.let_pass(ABSENCE_TIMEOUT + 2 * REMEMBERED_TIME)
    children = sim.children_of(C)
    names = sim.call(C, registry_server.find, "users").names
    assert not children.entries
    assert not names.records
    assert {pid.node for pid in (*children.joined, *children.map.vector, *names.map.vector)} == {C}


def hold_key():
    registry.register("users", "no child", None)
    process.receive()


@pytest.mark.parametrize("seconds", [3 * REMEMBERED_TIME, 2 * ABSENCE_TIMEOUT])
def test_a_child_that_ended_on_one_side_of_a_long_split_does_not_come_back(shop, seconds):
    sim = shop(1, (A, B))
    ended, _ = sim.cart("ann", A), sim.cart("bob", A)
    sim.partition([A], [B])
    sim.let_pass(1.0)
    sim.ask(A, "terminate_child", ended)
    sim.let_pass(seconds)
    assert [pid.node for pid in running(sim)["ann"]] == [B]
    sim.heal()
    sim.wait(sim.meshed)
    sim.let_pass(10.0)
    assert list(running(sim)) == ["bob"]
    assert len(running(sim)["bob"]) == 1
    assert sim.ask(A, "which_children") == sim.ask(B, "which_children")
    assert set(sim.children_of(A).joined) == set(sim.children_of(B).joined)
    assert len(sim.children_of(A).joined) == 2
