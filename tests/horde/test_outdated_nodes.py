"""Orders of events with an outdated node that the real nodes of a release cannot produce."""

import pytest

from otpy import StartError, process
from otpy.horde._children._machines.entry_index import LEAVING
from tests.horde.shop import A, B, C, open_shop


def outdate(sim, node, seen_by):
    """Let one node take another for outdated. The third one talks to both."""
    router = sim.nodes[seen_by].router
    router.lacks = lambda peer, word: peer == node and peer in router.connected
    router.understands = lambda peer, word: peer != node and peer in router.connected


def test_a_horde_does_not_start_while_an_outdated_node_is_silent(shop, quiet_log):
    def start():
        process.flag(trap_exit=True)
        open_shop()

    sim = shop(open_on=(A,))
    outdate(sim, A, seen_by=B)
    sim.pause(A)
    with pytest.raises(StartError) as raised:
        sim.call(B, start)
    assert "did not say whether" in str(raised.value.reason)


def test_an_outdated_node_that_connects_later_is_not_greeted(shop, quiet_log):
    sim = shop(nodes=(A, B), open_on=(A,))
    sim.partition([A], [B])
    sim.let_pass(20.0)
    outdate(sim, A, seen_by=B)
    sim.open(B)
    sim.heal()
    sim.wait(lambda: "horde_outdated_node" in sim.problems(B))
    sim.let_pass(15.0)
    assert [sim.ask(node, "members") for node in (A, B)] == [[A], [B]]
    sim.kill(A)
    sim.wait(lambda: not sim.problems(B))


def test_only_the_children_of_lost_nodes_are_taken_over_beside_an_outdated_node(shop, quiet_log):
    sim = shop(open_on=(B, C))
    outdate(sim, A, seen_by=B)
    sim.open(A, takeover_after=1000.0)
    old = sim.children_of(A)
    old.map.put((LEAVING, old.me), False)  # as otpy 0.2 announces itself
    sim.cart("ann", A)
    sim.cart("bob", C)
    sim.let_pass(30.0)
    sim.kill(C)
    sim.let_pass(30.0)
    assert sim.places() == {A: 1, B: 1}
    sim.kill(A)
    sim.let_pass(7.0)
    assert sim.places() == {B: 2}
