"""A child keeps its ``Via`` name while it is away, and of two with one name only one remains."""

from contextlib import suppress
from functools import partial

import pytest

from otpy import (
    AlreadyStarted,
    CallExit,
    CallTimeout,
    ChildError,
    Ignored,
    StartError,
    Supervisor,
    gen_server,
    process,
    supervisor,
    sys,
)
from otpy.horde import dynamic_supervisor, registry
from tests.horde.shop import NODES, A, B, C, Cart, add, logged, name, open_shop, running


class Basket(Supervisor):
    """A child whose name belongs to a process below it."""

    @classmethod
    def start_link(cls, user):
        return supervisor.start_link([(Cart, user)], strategy="one_for_one")


class Polite(Cart):
    """A child that follows the recipe of Elixir's Horde."""

    @classmethod
    def start_link(cls, user):
        try:
            return super().start_link(user)
        except AlreadyStarted:
            raise Ignored from None


def holder_met_by(sim, node, child):
    with pytest.raises(AlreadyStarted) as error:
        sim.ask(node, "start_child", child, node=node)
    return error.value.pid


@pytest.mark.parametrize("child", [(Cart, "ann"), (Cart, ("ann", "another argument"))])
def test_a_newcomer_waits_for_a_child_whose_node_is_out_of_reach(shop, child):
    sim = shop()
    pid = sim.cart("ann", A)
    sim.partition([A], [B, C])
    sim.network.at(2.0, sim.heal)
    sim.let_pass(0.1)
    assert holder_met_by(sim, B, child) == pid
    assert sim.items("ann") == ["tea"]
    assert len(sim.ask(C, "which_children")) <= 2


def test_a_newcomer_waits_for_the_takeover_of_a_child_whose_node_was_killed(shop):
    sim = shop()
    sim.cart("ann", A)
    sim.kill(A)
    sim.let_pass(0.1)
    assert [holder_met_by(sim, B, (Cart, "ann"))] == running(sim)["ann"]
    assert sim.ask(B, "count_children").specs == 1


def test_a_kill_that_costs_a_child_its_hand_off_is_a_warning(shop, caplog):
    sim = shop()
    sim.cart("ann", A)
    sim.kill(A)
    sim.let_pass(30.0)
    assert "any unsaved state is lost" in caplog.text


def test_a_newcomer_waits_for_a_child_with_a_hand_off_whose_init_fails(shop):
    sim = shop(open_on=(A, B))
    sim.cart("ann", A)
    sim.on(B).database_is_away = True
    sim.stop(A)
    sim.open(C)
    sim.let_pass(10.0)
    timed_out = pytest.raises(CallTimeout, match=r"start_child\(.*'ann'")
    with suppress(AlreadyStarted), timed_out:  # an attempt has the name briefly
        sim.ask(C, "start_child", (Cart, "ann"), node=C, timeout=10.0)
    sim.on(B).database_is_away = False
    assert sim.call(C, add, "ann") == ["tea"]


def test_the_names_of_the_processes_below_a_child_are_kept_too(shop):
    sim = shop()
    sim.ask(A, "start_child", (Basket, "ann"), node=A)
    sim.call(A, add, "ann", "tea")
    sim.partition([A], [B, C])
    sim.network.at(2.0, sim.heal)
    sim.let_pass(0.1)
    with pytest.raises(StartError, match="already_started"):
        sim.ask(B, "start_child", (Basket, "ann"), node=B)
    assert sim.items("ann") == ["tea"]


def open_and_add():
    open_shop()
    with suppress(CallExit):  # its registry may not have the name yet
        add("ann")


@pytest.mark.parametrize("seed", range(3))
def test_a_node_that_has_just_started_begins_no_second_cart(shop, seed):
    sim = shop(seed, open_on=(A, B))
    pid = sim.cart("ann", A)
    sim.call(C, open_and_add)
    assert not sim.on(C).inits
    assert running(sim) == {"ann": [pid]}


def test_the_older_child_keeps_the_name_against_one_of_a_node_that_had_not_joined(shop, caplog):
    sim = shop(open_on=(A, B))
    pids = {user: [sim.cart(user, A)] for user in range(8)}
    sim.partition([A, B], [C])
    sim.let_pass(1.0)
    sim.open(C)
    for user in pids:
        assert sim.call(C, add, user) == []
    sim.heal()
    sim.let_pass(10.0)
    assert running(sim) == pids
    assert sim.ask(C, "count_children").specs == 8
    assert logged(caplog, "another child has the same name")


def prefer_c(key, first, second):
    return first[0] if first[0].node == C else second[0]


@pytest.mark.parametrize("restart", ["permanent", "transient", "temporary"])
@pytest.mark.parametrize("resolve", [None, prefer_c])
def test_the_loser_of_a_conflict_is_ended_for_good(shop, restart, resolve):
    sim = shop(open_on=(B,))
    sim.stop(B)
    sim.partition([A], [B, C])
    for node in (A, C):
        sim.call(node, lambda: process.unlink(registry.start_link(name="users", resolve=resolve)))
        sim.call(node, lambda: process.unlink(dynamic_supervisor.start_link(name="carts")))
        sim.cart("ann", node, restart=restart)
        sim.let_pass(1.0)
    sim.heal()
    sim.wait(lambda: len(running(sim)["ann"]) == 1)
    (winner,) = running(sim)["ann"]
    assert winner.node == (C if resolve else A)
    sim.ask(winner.node, "terminate_child", winner)
    sim.let_pass(10.0)
    assert not running(sim)
    assert sim.ask(A, "which_children") == sim.ask(C, "which_children") == []


@pytest.mark.parametrize("restart", ["permanent", "temporary"])
def test_of_two_copies_of_one_child_the_registry_and_the_horde_keep_the_same(shop, restart):
    sim = shop()
    for user in range(10):
        sim.cart(user, A, restart=restart)
    sim.partition([A], [B, C])
    sim.partition([B], [C])
    sim.let_pass(20.0)
    before = running(sim)
    assert all(len(pids) == 3 for pids in before.values())
    sim.heal()
    sim.let_pass(20.0)
    after = running(sim)
    assert all(len(after[user]) == 1 and after[user][0] in before[user] for user in range(10))


def hold_name(user, seconds):
    while not registry.register_name(("users", user), process.self_pid()):
        process.sleep(0.0005)
    process.sleep(seconds)


@pytest.mark.parametrize("cart", [Cart, Polite])
def test_a_child_waits_with_its_hand_off_behind_a_process_that_is_no_child(shop, cart):
    sim = shop(open_on=(A, B))
    sim.ask(A, "start_child", (cart, "ann"), node=A)
    sim.call(A, add, "ann", "tea")
    sim.call(A, process.spawn, hold_name, "ann", 10.0)
    sim.call(B, sys.suspend, "carts")
    sim.call(A, process.spawn, dynamic_supervisor.stop, "carts")
    sim.let_pass(0.1)
    sim.call(B, sys.resume, "carts")
    sim.let_pass(8.0)
    assert not running(sim)
    assert "has the name 'ann'" in sim.problems(B)["horde_children_fail"]
    assert sim.ask(B, "count_children").active == 0
    sim.let_pass(4.0)
    assert sim.items("ann") == ["tea"]


def test_a_name_that_a_child_has_given_up_is_free(shop):
    sim = shop()
    pid = sim.cart("ann", A)
    sim.call(A, gen_server.call, pid, "give up the name")
    sim.let_pass(0.01)
    assert sim.ask(B, "start_child", (Cart, "ann"), node=B, timeout=4.0).node == B


def test_the_name_of_a_child_that_has_ended_is_free_at_once(shop):
    sim = shop()
    sim.call(A, gen_server.stop, sim.cart("ann", A, restart="transient"))
    began = sim.elapsed
    sim.wait(lambda: sim.call(B, gen_server.whereis, name("ann")) is None)
    assert sim.call(B, add, "ann") == []
    assert sim.elapsed - began < 0.2


def test_a_child_is_terminated_by_its_name_also_while_it_is_away(shop):
    sim = shop()
    for user in ("ann", "bob"):
        sim.cart(user, A)
    sim.ask(B, "terminate_child", name("ann"))
    sim.kill(A)
    sim.ask(B, "terminate_child", name("bob"))
    with pytest.raises(ChildError, match="not_found"):
        sim.ask(B, "terminate_child", name("eve"))
    sim.let_pass(10.0)
    assert not running(sim)


def browse(user, answers):
    while True:
        with suppress(CallExit):
            answers.append(add(user))
        process.sleep(0.001)


@pytest.mark.parametrize("seed", range(3))
def test_no_request_meets_an_empty_cart_while_the_nodes_stop_in_turn(shop, seed):
    sim, answers = shop(seed), []
    for user in range(4):
        sim.cart(user, A)
        sim.call(C, process.spawn, partial(browse, user, answers))
    for node in NODES[:2]:
        sim.on(node).terminate_takes = 0.01
        sim.stop(node)
        sim.let_pass(0.05)
    assert len(answers) > 10
    assert all(answer == ["tea"] for answer in answers)


def test_a_second_start_whose_node_is_lost_still_raises_already_started(shop):
    sim = shop()
    sim.cart("ann", C)
    sim.pause(C)
    with pytest.raises(AlreadyStarted) as caught:
        sim.ask(B, "start_child", (Cart, "ann"), node=C)
    sim.kill(C)
    assert running(sim) == {"ann": [caught.value.pid]}
