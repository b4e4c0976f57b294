"""After a failed ``save_state``, a node that started in a split claims no row of the other side."""

import pytest

from otpy import MaybeHandled, NotHandled
from tests.horde.carts import SavedCart, Store
from tests.horde.key_shop import NODES, A, B, C
from tests.horde.key_shop import shop as shop


def restart_alone(s, node):
    s.sim.kill(node)
    s.sim.partition([node], [one for one in NODES if one != node])
    s.sim.restart(node)
    s.sim.let_pass(20)


@pytest.mark.parametrize("rival", [2, 3], ids=["the same state", "another state"])
def test_a_member_that_is_only_heard_of_may_have_saved_the_row(shop, rival):
    s = shop(SavedCart)
    restart_alone(s, C)
    assert s.call(C, 1) == [1]
    s.sim.heal()
    s.sim.partition([A], [B, C])
    s.sim.wait(lambda: B in s.sim.nodes[C].router.nodes())
    s.sim.let_pass(0.1)
    Store.rows["ann"] = ([1, rival], 2)  # as the other side would save it
    Store.is_away = True
    call = s.begin(C, 2)
    s.sim.let_pass(0.1)
    Store.is_away = False
    assert isinstance(s.outcome(call), MaybeHandled)
    assert s.call(C, 4) == [1, rival, 4]


def test_with_a_quorum_a_node_that_knows_no_other_saves_nothing(shop):
    s = shop(SavedCart, quorum=NODES)
    restart_alone(s, C)
    assert isinstance(s.outcome(s.begin(C, 1)), NotHandled)
    assert s.call(A, 2) == [2]
