"""Children that end, hang or refuse while the horde wants to move them."""

import pytest

from otpy import IGNORE, gen_server, process, sys
from tests.horde.shop import NODES, A, B, C, Cart, logged, running


def runner_of(sim, pid):
    return sim.nodes[pid.node].procs[pid].server.parent


def test_a_child_that_has_finished_at_the_instant_of_its_move_does_not_run_again(shop):
    sim = shop(nodes=(A, B))
    pid = sim.cart("ann", A, restart="transient")
    runner = runner_of(sim, pid)
    sim.call(A, sys.suspend, runner)  # so the horde learns of the end only after the move begins
    sim.call(A, gen_server.stop, pid)
    sim.begin_stop(A)
    sim.let_pass(0.1)
    assert not running(sim)
    sim.call(A, sys.resume, runner)
    sim.let_pass(1.0)
    assert (sim.ask(B, "which_children"), sim.on(B).inits, sim.children_of(A)) == ([], [], None)


def test_a_runner_that_is_killed_at_the_instant_of_a_move_costs_no_other_child_its_state(shop):
    sim = shop(nodes=(A, B))
    runner = runner_of(sim, sim.cart("ann", A))
    sim.cart("bob", A)
    sim.on(A).terminate_takes = 0.2  # so the child outlives its runner
    sim.call(A, sys.suspend, "carts")
    sim.call(A, process.exit, runner, "kill")
    sim.let_pass(0.01)
    sim.stop(A)
    sim.let_pass(1.0)
    assert (sim.items("ann"), sim.items("bob"), sim.places()) == ([], ["tea"], {B: 2})


@pytest.mark.parametrize(
    ("shutdown", "seconds", "reports"), [("brutal_kill", 0, 0), (0.5, 0.5, 1), ("infinity", 1, 0)]
)
def test_a_child_has_its_shutdown_time_to_stop_and_its_state_moves_in_any_case(
    shop, caplog, shutdown, seconds, reports
):
    sim = shop(nodes=(A, B))
    sim.cart("ann", A, shutdown=shutdown)
    sim.on(A).terminate_takes = 1.0
    assert sim.stop(A) == pytest.approx(seconds, abs=0.2)
    sim.let_pass(0.5)
    assert sim.items("ann") == ["tea"]
    assert len(logged(caplog, "")) == len(logged(caplog, "has killed 1 child,")) == reports


@pytest.mark.parametrize(("restart", "places"), [("permanent", {B: 1}), ("temporary", {})])
def test_the_restart_type_decides_about_a_child_that_ends_before_its_hand_off(
    shop, restart, places
):
    sim = shop(nodes=(A, B))
    sim.call(A, gen_server.cast, sim.cart("ann", A, restart=restart), -0.2)
    sim.stop(A)
    sim.let_pass(0.5)
    assert sim.places() == places


def test_a_temporary_child_that_the_horde_kills_for_a_move_starts_again(shop):
    sim = shop(nodes=(A, B))
    sim.call(A, gen_server.cast, sim.cart("ann", A, restart="temporary"), 100.0)
    sim.stop(A)
    sim.let_pass(0.5)
    assert sim.places() == {B: 1}


def test_a_successor_that_ignores_its_start_is_reported_as_a_lost_state(shop, caplog, monkeypatch):
    sim = shop(nodes=(A, B))
    sim.cart("ann", A)
    monkeypatch.setattr(Cart, "init", lambda *_: IGNORE)
    assert sim.ask(B, "start_child", (Cart, "bob"), node=B) is None
    sim.stop(A)
    sim.let_pass(2.0)
    (line,) = logged(caplog, "its start was ignored")
    assert "lost the state of 1 child," in line
    assert sim.ask(B, "which_children") == []


@pytest.fixture
def offer(shop, monkeypatch):
    """A function that offers a cart the move from a to b."""

    def make(may_move):
        monkeypatch.setattr(Cart, "may_move", lambda *_: may_move(), raising=False)
        sim = shop(nodes=(A, B), distribution=lambda spec, nodes: max(nodes))
        sim.cart("ann", A)
        sim.ask(A, "redistribute")
        sim.let_pass(0.1)
        return sim

    return make


@pytest.mark.parametrize(
    ("may_move", "cause"),
    [(lambda: 1 / 0, "ZeroDivisionError"), (lambda: process.sleep(100), "no result")],
)
def test_a_child_whose_may_move_fails_stays_and_goes_on(offer, caplog, may_move, cause):
    sim = offer(may_move)
    sim.wait(lambda: logged(caplog, "may_move failed"))
    assert cause in logged(caplog, "may_move failed")[0]
    sim.let_pass(0.5)
    assert (sim.places(), sim.items("ann")) == ({A: 1}, ["tea"])


def test_a_refusal_does_not_count_if_the_node_has_begun_to_stop_meanwhile(offer):
    sim = offer(lambda: bool(process.sleep(0.5)))
    assert sim.stop(A) < 0.5  # the child moves as soon as it has answered
    sim.let_pass(0.5)
    assert (sim.places(), sim.items("ann")) == ({B: 1}, ["tea"])


def test_a_child_that_has_refused_is_not_asked_again_at_once(offer):
    asked = []
    sim = offer(lambda: asked.append(1))
    sim.ask(A, "redistribute")
    sim.let_pass(0.5)
    assert (asked, sim.places()) == ([1], {A: 1})


@pytest.mark.parametrize("fault", ["a split", "a killed server"])
def test_with_a_quorum_a_child_that_hangs_is_killed_before_its_successor_starts(shop, fault):
    sim = shop(quorum=list(NODES), takeover_after=0.5, net_ticktime=0.5)
    pid = sim.cart("ann", A, shutdown="infinity")
    sim.on(A).terminate_takes = 1000.0
    if fault == "a split":
        sim.partition([A], [B, C])
    else:
        sim.call(A, lambda: process.exit(process.whereis("carts"), "kill"))
    sim.wait(lambda: sum(len(sim.on(node).inits) for node in NODES) == 2, 30.0)
    assert pid not in sim.nodes[A].procs
