"""How many children move at a time, and how many a node takes."""

from otpy.horde._children import moves
from tests.horde.shop import A, B, C


def test_children_move_in_groups_and_slow_ones_do_not_hold_up_the_next(shop):
    sim = shop(open_on=(A, B))
    for user in range(moves.AT_ONCE + 1):
        sim.cart(user, A)
    sim.on(A).terminate_takes = 2.0
    assert 2.0 + moves.SLOW / 2 < sim.stop(A) < 4.0
    sim.let_pass(1.0)
    assert sim.places() == {B: moves.AT_ONCE + 1}


def test_a_node_whose_last_place_two_others_fill_at_once_gives_one_child_back(shop):
    sim = shop(open_on=(A, B), mesh={"prevent_overlapping_partitions": False})
    sim.open(C, max_children=1)
    sim.let_pass(0.1)
    for node in (A, B):
        sim.cart(node, node)
    sim.pause(C)
    sim.partition([A], [B])
    for node in (A, B):
        sim.begin_stop(node)
    sim.let_pass(0.5)
    sim.heal()
    sim.resume(C)
    sim.let_pass(15.0)
    assert sim.places() == {C: 1}
    assert "has no node for 1 child" in sim.problems(C)["horde_children_unplaced"]
