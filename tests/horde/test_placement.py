"""``distribution`` and ``max_children`` hold wherever a child gets a node, unless told not to."""

import pytest

from otpy import BadArgument, ChildError, process
from otpy.horde import dynamic_supervisor
from tests.horde.shop import NODES, A, B, C, running

WAYS = ["stop", "kill", "set_members"]


def never_c(specification, nodes):
    return min(node for node in nodes if node != C)


def remove(sim, node, way):
    if way == "set_members":
        sim.ask(node, "set_members", [one for one in NODES if one != node])
    else:
        getattr(sim, way)(node)
    sim.let_pass(40.0 if "quorum" in sim.options else 7.0)


def fill(sim, count, node=A):
    for user in range(count):
        sim.cart(user, node)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("more", [{}, {"quorum": NODES}], ids=["", "quorum"])
def test_a_function_chooses_the_next_node(shop, way, more):
    sim = shop(distribution=never_c, **more)
    fill(sim, 8)
    remove(sim, A, way)
    assert sim.places() == {B: 8}
    assert sim.items(0) == ([] if way == "kill" else ["tea"])
    assert not sim.on(C).inits


@pytest.mark.parametrize("redistribution", ["passive", "active"])
def test_a_function_decides_a_redistribution(shop, redistribution):
    sim = shop(open_on=(B, C), distribution=never_c, process_redistribution=redistribution)
    for user in range(12):
        sim.cart(user, asked=B)
    sim.let_pass(3.0)
    assert sim.places() == {B: 12}
    sim.open(A)
    sim.let_pass(0.1)
    if redistribution == "passive":
        sim.ask(B, "redistribute")
    sim.let_pass(4.0)
    assert sim.places() == {A: 12}
    assert sim.items(0) == ["tea"]


def hangs_without_a(specification, nodes):
    if A not in nodes:
        process.sleep(float("inf"))
    return A


def chooses_a(specification, nodes):
    return A


@pytest.mark.parametrize(
    ("function", "cause"),
    [(never_c, "ValueError"), (chooses_a, "chose 'a@sim'"), (hangs_without_a, "no answer")],
)
def test_a_child_waits_with_its_state_while_the_function_names_no_node(shop, function, cause):
    sim = shop(open_on=(A, C), distribution=function)
    sim.cart("ann", A)
    sim.stop(A)
    sim.let_pass(12.0)
    assert not running(sim)
    assert cause in sim.problems(C)["horde_children_unplaced"]
    sim.open(A)
    sim.let_pass(7.0)
    assert sim.items("ann") == ["tea"]
    assert not sim.problems(C)


@pytest.mark.parametrize("way", WAYS)
def test_least_loaded_evens_out_the_children_of_a_node_that_goes(shop, way):
    sim = shop(distribution="least_loaded")
    fill(sim, 10)
    for user in range(10, 14):
        sim.cart(user, B)
    remove(sim, A, way)
    assert sim.places() == {B: 7, C: 7}


def test_least_loaded_redistributes_until_the_nodes_are_even_and_then_rests(shop):
    sim = shop(open_on=(A, B), distribution="least_loaded", process_redistribution="active")
    for user in range(30):
        sim.cart(user)
    sim.open(C)
    sim.let_pass(10.0)
    before = running(sim)
    assert sim.places() == {A: 10, B: 10, C: 10}
    sim.let_pass(10.0)
    assert running(sim) == before


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("distribution", ["hash", "least_loaded", lambda spec, nodes: nodes[0]])
def test_no_node_gets_more_than_its_max_children_and_the_others_wait(shop, way, distribution):
    sim = shop(open_on=(A,), distribution=distribution)
    sim.open(B, max_children=2)
    sim.open(C, max_children=3)
    sim.let_pass(0.1)
    fill(sim, 6)
    remove(sim, A, way)
    sim.let_pass(6.0)
    assert sim.places() == {B: 2, C: 3}
    assert "has no node for 1 child" in sim.problems(B)["horde_children_unplaced"]
    (waits,) = set(range(6)) - set(running(sim))
    sim.ask(B, "terminate_child", *next(iter(running(sim).values())))
    sim.let_pass(2.0)
    assert sim.items(waits) == ([] if way == "kill" else ["tea"])
    assert sim.places() == {B: 2, C: 3}


def test_a_redistribution_stops_at_max_children(shop):
    sim = shop(open_on=(A,), process_redistribution="active")
    fill(sim, 20)
    sim.open(B, max_children=2)
    sim.let_pass(10.0)
    assert sim.places() == {A: 18, B: 2}
    assert len(sim.on(A).inits) == 20


@pytest.mark.parametrize("way", WAYS)
def test_without_limit_moves_a_full_node_refuses_only_new_children(shop, way):
    sim = shop(open_on=(A,), max_children=6)  # the other nodes need not have the option
    sim.open(B, max_children=0)
    sim.open(C, max_children=2, limit_moves=False)
    sim.let_pass(0.1)
    fill(sim, 6)
    remove(sim, A, way)
    assert sim.places() == {C: 6}
    with pytest.raises(ChildError, match="max_children"):
        sim.cart("ann", C)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("distribution", [chooses_a, "least_loaded"])
def test_without_distribute_moves_the_hash_chooses_every_node_but_the_first(
    shop, way, distribution
):
    sim = shop(distribution=distribution, distribute_moves=False)
    moved = [user for user in range(18) if sim.cart(user).node == A]
    assert sim.places() == ({A: 18} if callable(distribution) else dict.fromkeys(NODES, 6))
    remove(sim, A, way)
    hashed = shop(open_on=(B, C))
    for user in moved:
        assert running(sim)[user][0].node == hashed.cart(user, asked=B).node


@pytest.mark.parametrize("option", ["limit_moves", "distribute_moves", "hand_off_timeout"])
def test_a_bad_option_for_moves_is_refused(shop, option):
    with pytest.raises(BadArgument, match=option):
        shop().call(A, lambda: dynamic_supervisor.start_link(name="other", **{option: "no"}))
