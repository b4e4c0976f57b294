"""Children that keep failing: pauses, giving up, and the ways out of that."""

from contextlib import suppress
from itertools import pairwise

import pytest

from otpy import (
    Backoff,
    BadArgument,
    CallExit,
    ChildError,
    StartError,
    gen_server,
    horde,
    process,
    supervisor,
)
from otpy.horde import dynamic_supervisor
from tests.horde.shop import NODES, A, B, C, Cart, add, logged, name, running


def call_all_the_time(user):
    while True:
        with suppress(CallExit):
            gen_server.call(name(user), None)
        process.sleep(0.1)


def kill(sim, user):
    (pid,) = running(sim)[user]
    sim.call(pid.node, process.exit, pid, "kill")
    sim.let_pass(0.01)
    return pid


def test_every_child_is_there_after_the_database_was_away_for_half_a_minute(shop, quiet_log):
    sim = shop()
    for user in range(6):
        sim.cart(user, NODES[user % 3])
        sim.call(A, process.spawn, call_all_the_time, user)
    for away, seconds in ((True, 30.0), (False, 5.1)):
        for node in NODES:
            sim.on(node).database_is_away = away
        sim.let_pass(seconds)
        assert len(sim.ask(B, "failing_children")) == (6 if away else 0)
    assert sim.ask(C, "count_children").active == len(running(sim)) == 6


def test_by_default_a_child_pauses_where_it_would_exceed_max_restarts(shop, caplog):
    sim = shop()
    sim.cart("ann", A)
    for _ in range(4):
        kill(sim, "ann")
    (row,) = sim.ask(B, "failing_children")
    assert (row.spec.start[1], row.reason, row.given_up) == (("ann",), "killed", False)
    assert 2.0 <= sim.wait(lambda: running(sim)) + 0.1 <= 3.2
    kill(sim, "ann")
    assert sim.wait(lambda: running(sim)) > 3.0
    assert len(logged(caplog, "was given up until after a pause")) == 1
    sim.let_pass(10.0)  # a healthy time
    kill(sim, "ann")
    assert running(sim)


@pytest.mark.parametrize("where", ["horde", "child"])
def test_a_policy_pauses_before_every_restart_also_after_a_move(shop, quiet_log, where):
    policy = {"backoff": Backoff(1.0, 8.0, jitter=0.0)}
    sim = shop(open_on=(A, B), **(policy if where == "horde" else {}))
    sim.cart("ann", A, **(policy if where == "child" else {}))
    sim.stop(A)
    sim.let_pass(0.1)
    for _ in range(5):
        kill(sim, "ann")
        sim.wait(lambda: running(sim))
    gaps = [round(later - one) for one, later in pairwise(sim.on(B).inits)]
    assert gaps == [1, 2, 4, 8, 8]


def test_a_bad_policy_is_refused(shop):
    sim = shop()
    with pytest.raises(BadArgument, match="backoff"):
        sim.call(A, lambda: dynamic_supervisor.start_link(name="other", backoff="soon"))


STARTS = {
    "start_link": lambda options: dynamic_supervisor.start_link(**options),
    "child_spec": lambda options: supervisor.start_link([horde.child_spec(**options)]),
    "tuple": lambda options: supervisor.start_link(
        [(dynamic_supervisor.DynamicSupervisor, options)]
    ),
}


@pytest.mark.parametrize("way", STARTS)
def test_without_backoff_a_child_restarts_at_once_and_is_then_given_up(shop, quiet_log, way):
    sim = shop(nodes=(A,))
    sim.call(A, supervisor.terminate_child, "shop", "carts")
    sim.call(A, lambda: process.unlink(STARTS[way]({"name": "carts", "backoff": False})))
    sim.cart("ann", A)
    for _ in range(4):
        kill(sim, "ann")
    sim.let_pass(30.0)
    assert len(sim.on(A).inits) == 4
    assert [row.pid for row in sim.ask(A, "which_children")] == [None]


def given_up_with_its_hand_off(shop):
    sim = shop(open_on=(A, B), backoff=False)
    pid = sim.cart("ann", A)
    sim.open(C, max_children=0)
    sim.let_pass(0.1)
    sim.on(B).database_is_away = True
    sim.stop(A)
    sim.let_pass(5.0)
    assert len(sim.on(B).inits) == 4
    assert "was given up" in sim.problems(B)["horde_children_fail"]
    return sim, pid


@pytest.mark.parametrize("by", ["row", "name", "pid"])
def test_a_child_that_was_given_up_is_restarted_with_its_hand_off(shop, quiet_log, by):
    sim, pid = given_up_with_its_hand_off(shop)
    (row,) = sim.ask(C, "failing_children")
    assert row.given_up
    with pytest.raises(StartError, match="does not answer"):
        sim.ask(C, "restart_child", row)
    sim.on(B).database_is_away = False
    child = {"row": row, "name": name("ann"), "pid": pid}[by]
    assert [sim.ask(B, "restart_child", child)] == running(sim)["ann"]
    assert sim.items("ann") == ["tea"]
    with pytest.raises(ChildError, match="running"):
        sim.ask(B, "restart_child", row)


def test_a_child_that_was_given_up_is_removed_also_after_the_end_of_its_node(shop, quiet_log):
    sim, _ = given_up_with_its_hand_off(shop)
    sim.kill(B)
    sim.let_pass(10.0)
    assert "horde_children_fail" in sim.problems(C)
    sim.ask(C, "terminate_child", *sim.ask(C, "failing_children"))
    assert sim.ask(C, "which_children") == []
    sim.wait(lambda: not sim.problems(C), 10.0)


def test_a_newcomer_replaces_a_child_that_was_given_up_and_the_log_has_the_loss(shop, caplog):
    sim, _ = given_up_with_its_hand_off(shop)
    sim.on(B).database_is_away = False
    sim.ask(C, "start_child", (Cart, "ann"), node=B)
    sim.let_pass(1.1)
    assert sim.ask(C, "count_children").specs == 1
    assert logged(caplog, "lost the state of 1 child")


def test_a_newcomer_replaces_a_child_that_pauses_and_has_no_state(shop, quiet_log):
    sim = shop(backoff=60.0)
    sim.cart("ann", A)
    kill(sim, "ann")
    assert sim.call(B, add, "ann", "milk") == ["milk"]
    sim.let_pass(100.0)
    assert sim.items("ann") == ["milk"]
    assert sim.ask(C, "count_children").specs == 1


def test_a_child_in_a_pause_is_terminated_by_its_last_pid_and_moves_at_once(shop, quiet_log):
    sim = shop(backoff=60.0)
    for user in ("ann", "bob"):
        sim.cart(user, A)
    kill(sim, "bob")
    sim.ask(B, "terminate_child", kill(sim, "ann"))
    assert sim.stop(A) < 0.1
    sim.let_pass(0.1)
    assert list(running(sim)) == ["bob"]


def test_a_takeover_that_has_missed_the_first_start_does_not_end_the_child_if_it_fails(shop):
    sim = shop()
    sim.on(C).init_takes = 1.0
    sim.on(A).database_is_away = True
    pids = []

    def start():
        pids.append(dynamic_supervisor.start_child("carts", (Cart, "ann"), node=C))

    sim.call(B, process.spawn, start)
    sim.let_pass(0.5)
    sim.partition([A], [B, C])
    sim.wait(lambda: pids and sim.on(A).inits)
    sim.let_pass(0.1)
    sim.on(A).database_is_away = False
    sim.heal()
    sim.let_pass(30.0)
    assert sim.items("ann") == []
