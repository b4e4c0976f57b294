"""The state of a child arrives at its successor, or the log says that it has not."""

import asyncio

import pytest

from otpy import GenServer, Global, Ok, Reply, gen_server, global_, process, sys
from otpy.horde import dynamic_supervisor
from otpy.horde._children.runner import Runner
from otpy.horde._key.horde import find
from tests.horde.shop import NODES, A, B, C, Cart, logged, running


def test_a_hand_off_outlasts_an_init_that_fails_for_half_a_minute(shop):
    sim = shop(open_on=(A, B))
    sim.cart("ann", A)
    sim.on(B).database_is_away = True
    sim.stop(A)
    sim.let_pass(30.0)
    assert "the database does not answer" in sim.problems(B)["horde_children_fail"]
    assert 7 <= len(sim.on(B).inits) <= 14
    sim.on(B).database_is_away = False
    sim.let_pass(5.1)
    assert sim.items("ann") == ["tea"]
    sim.wait(lambda: not sim.problems(B), 10.0)


@pytest.mark.parametrize("init", ["is slow", "is about to end", "hangs", "fails"])
def test_a_hand_off_survives_a_second_move_that_begins_before_the_start(shop, init):
    sim = shop(open_on=(A, B))
    sim.cart("ann", A)
    sim.on(B).init_takes = {"is slow": 4.0, "is about to end": 1.0, "hangs": 1e6}.get(init, 0.0)
    sim.on(B).database_is_away = init == "fails"
    sim.stop(A)
    sim.let_pass(0.5)
    sim.open(C)
    assert sim.stop(B) < 2.5
    sim.let_pass(1.0)
    assert sim.items("ann") == ["tea"]


def test_a_hand_off_survives_the_kill_of_a_node_that_has_not_started_with_it(shop):
    sim = shop(open_on=(A, B))
    sim.cart("ann", A)
    sim.on(B).init_takes = 60.0
    sim.stop(A)
    sim.open(C)
    sim.let_pass(1.0)
    sim.kill(B)
    sim.let_pass(7.0)
    assert sim.items("ann") == ["tea"]


@pytest.mark.parametrize("shutdown", [30.0, "infinity"])
def test_a_busy_child_has_its_whole_shutdown_time_to_hand_over(shop, caplog, shutdown):
    sim = shop()
    pid = sim.cart("ann", A, shutdown=shutdown)
    sim.call(A, gen_server.cast, pid, 25.0)
    assert sim.stop(A) > 24.0
    sim.let_pass(1.0)
    assert sim.items("ann") == ["tea"]
    assert logged(caplog, "") == logged(caplog, "handle_cast of")  # it is reported as stalled


def test_the_log_counts_the_children_that_are_busy_for_longer(shop, caplog):
    sim = shop()
    for user in range(3):
        sim.call(A, gen_server.cast, sim.cart(user, A), 100.0)
    sim.cart("ann", A)
    assert sim.stop(A) < 6.0
    sim.let_pass(1.0)
    assert [sim.items(user) for user in (0, 1, 2, "ann")] == [[], [], [], ["tea"]]
    assert logged(caplog, "lost the state of 3 children, such as tests.horde.shop.Cart: it was")


@pytest.mark.parametrize(
    ("busy", "hand_off", "stops_after", "items"),
    [(4.0, 4.0, 8.0, ["tea"]), (7.0, 4.0, 7.0, []), (0.0, 100.0, 5.0, [])],
)
def test_after_hand_off_timeout_a_child_is_shut_down_without_its_state(
    shop, caplog, busy, hand_off, stops_after, items
):
    sim = shop(hand_off_timeout=5.0)
    sim.on(A).hand_off_takes, sim.on(A).terminate_takes = hand_off, 2.0
    sim.call(A, gen_server.cast, sim.cart("ann", A, shutdown="infinity"), busy)
    assert sim.stop(A) == pytest.approx(stops_after + 2.0, abs=0.3)
    sim.let_pass(1.0)
    assert sim.items("ann") == items
    assert len(logged(caplog, "busy after hand_off_timeout")) == (0 if items else 1)


def test_hand_offs_that_block_run_side_by_side(shop):
    sim = shop()
    for user in range(40):
        sim.cart(user, A)
    sim.on(A).hand_off_takes = 1.0
    assert sim.stop(A) < 2.0
    sim.let_pass(1.0)
    assert all(sim.items(user) == ["tea"] for user in range(40))


def test_a_stop_that_runs_out_of_time_keeps_what_it_can_and_counts_the_rest(shop, caplog):
    sim = shop()
    pids = [sim.cart(user, A, shutdown=60.0) for user in range(10)]
    for pid in pids[:3]:
        sim.call(A, gen_server.cast, pid, 50.0)
    sim.on(A).terminate_takes = 50.0  # the others have handed over, and have not ended
    sim.call(A, process.spawn, sim.nodes[A].stop, 2.0)
    sim.let_pass(10.0)
    assert [sim.items(user) for user in range(10)] == [[]] * 3 + [["tea"]] * 7
    assert logged(caplog, "has lost the state of 3 children")


def test_another_node_counts_the_states_if_a_node_is_killed_while_it_stops(shop, caplog):
    sim = shop()
    for user in range(3):
        sim.call(A, gen_server.cast, sim.cart(user, A), 4.0 * user)
    sim.begin_stop(A)
    sim.let_pass(1.0)
    sim.kill(A)
    sim.let_pass(7.0)
    assert [sim.items(user) for user in range(3)] == [["tea"], [], []]
    assert logged(caplog, "state of 2 children, such as tests.horde.shop.Cart: a@sim ended before")


class AsyncCart(Cart, green=False):
    async def handle_call(self, item, from_, items):
        return super().handle_call(item, from_, items)

    def init(self, arg):
        return Ok(dynamic_supervisor.handed_over([]))

    def terminate(self, reason, items):
        pass

    async def hand_off(self, items):
        await asyncio.sleep(0.01)
        return items


def test_hand_off_may_be_a_coroutine_function(shop):
    sim = shop()
    sim.call(A, gen_server.call, sim.ask(A, "start_child", (AsyncCart, "ann"), node=A), "tea")
    sim.stop(A)
    sim.let_pass(1.0)
    assert sim.items("ann") == ["tea"]


def test_a_stop_costs_a_few_messages_and_wakes_no_runner(shop, monkeypatch):
    sim, woken, sent = shop(open_on=(A, B)), [], []
    for user in range(60):
        sim.cart(user, A)
    replica = find(sim.nodes[A], "carts").replica
    send = replica._send
    monkeypatch.setattr(replica, "_send", lambda *args: (sent.append(args), send(*args)))
    monkeypatch.setattr(Runner, "_handle", lambda self, message, state: woken.append(message))
    sim.stop(A)
    assert not woken
    assert len(sent) < 45  # fewer than children, although the simulator runs one step at a time


def test_the_children_that_have_moved_are_not_blamed_if_the_server_is_killed(shop, caplog):
    sim = shop()
    sim.cart("ann", A)
    sim.call(A, gen_server.cast, sim.cart("bob", A), 4.0)
    server = find(sim.nodes[A], "carts").pid
    sim.begin_stop(A)
    sim.let_pass(1.0)
    sim.call(A, process.exit, server, "kill")
    sim.let_pass(10.0)
    assert (sim.items("ann"), sim.items("bob")) == (["tea"], [])
    assert not logged(caplog, "noproc")


@pytest.mark.parametrize("seed", range(4))
def test_children_move_to_a_successor_that_has_only_just_started(shop, caplog, seed):
    sim = shop(seed, open_on=(A,))
    for user in range(5):
        sim.cart(user, A)
    sim.open(B)
    sim.stop(A)
    sim.kill(A)
    sim.let_pass(1.0)
    assert [sim.items(user) for user in range(5)] == [["tea"]] * 5
    assert not logged(caplog, "horde")


@pytest.mark.parametrize("seed", range(4))
def test_each_child_starts_once_although_a_node_joins_while_two_others_stop(shop, seed):
    nodes = (*NODES, "d@sim")
    sim = shop(seed, nodes, open_on=NODES)
    for user in range(12):
        sim.cart(user, NODES[user % 2])
    sim.begin_stop(A)
    sim.open("d@sim")
    sim.begin_stop(B)
    most = []
    sim.sched.at_rest = lambda: most.extend(map(len, running(sim).values()))
    sim.let_pass(2.0)
    assert max(most) == 1
    assert [sim.items(user) for user in range(12)] == [["tea"]] * 12


def test_a_node_that_is_behind_takes_no_child_without_its_hand_off(shop):
    sim = shop(open_on=(A, B), mesh={"prevent_overlapping_partitions": False})
    sim.cart("ann", B)
    sim.call(A, sys.suspend, "carts")
    sim.partition([A], [C])
    sim.open(C)
    sim.let_pass(0.1)
    sim.stop(B)  # its last changes wait on a for those of c
    sim.call(A, sys.resume, "carts")
    sim.let_pass(0.5)
    sim.heal()
    sim.let_pass(10.0)
    assert sim.items("ann") == ["tea"]


def test_a_node_that_is_cut_off_for_a_moment_waits_to_hand_over(shop):
    sim = shop()
    sim.cart("ann", A)
    sim.partition([A], [B, C])
    sim.let_pass(0.1)
    sim.begin_stop(A)
    sim.let_pass(0.5)
    sim.heal()
    sim.let_pass(10.0)
    assert sim.items("ann") == ["tea"]


@pytest.mark.parametrize("nodes", [(A,), NODES], ids=["the last one", "all at once"])
def test_nodes_that_stop_without_a_successor_say_what_they_take_along(shop, caplog, nodes):
    sim = shop(open_on=nodes)
    for user in range(2):
        sim.cart(user, A)
    for node in nodes:
        sim.begin_stop(node)
    sim.wait(lambda: not any(map(sim.children_of, nodes)), 1.0)
    assert logged(caplog, "with the hand-offs of 2 children, and no other node goes on")


def test_a_hand_off_that_comes_after_a_takeover_is_reported(shop, caplog):
    sim = shop()
    sim.cart("ann", A)
    sim.on(A).terminate_takes = 4.0
    sim.partition([A], [B, C])
    sim.let_pass(3.0)
    sim.begin_stop(A)
    sim.let_pass(3.0)
    sim.heal()
    sim.let_pass(10.0)
    assert sim.items("ann") == []
    assert logged(caplog, "lost the state of 1 child")


def test_a_transient_child_that_ends_while_it_is_asked_to_move_stays_ended(shop):
    sim = shop()
    sim.call(A, gen_server.cast, sim.cart("ann", A, restart="transient"), -1.0)
    sim.stop(A)
    sim.let_pass(1.0)
    assert not running(sim)
    assert sim.ask(B, "which_children") == []


class Single(GenServer[list], green=True):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("single"))

    def init(self, arg):
        return Ok(dynamic_supervisor.handed_over([]))

    def handle_call(self, item, from_, items):
        return Reply([*items, item], [*items, item])

    def hand_off(self, items):
        return items


def hold_the_name():
    while not global_.register_name("single", process.self_pid()):
        process.sleep(0.01)
    process.sleep(5.0)


def test_a_successor_that_begins_as_a_standby_gets_its_hand_off_later(shop):
    sim = shop(open_on=(A, B))
    sim.ask(A, "start_child", (Single, None), node=A)
    sim.call(A, gen_server.call, Global("single"), "tea")
    sim.call(C, process.spawn, hold_the_name)
    sim.call(B, process.spawn, suspend_for, "carts", 1.0)
    sim.stop(A)
    sim.let_pass(10.0)
    assert sim.call(C, gen_server.call, Global("single"), "milk") == ["tea", "milk"]


def suspend_for(server, seconds):
    sys.suspend(server)
    process.sleep(seconds)
    sys.resume(server)


def test_children_that_stop_without_a_quorum_keep_their_state_if_it_returns_in_time(shop):
    sim = shop(quorum=list(NODES))
    sim.cart("ann", A)
    sim.partition([A], [B, C])
    sim.wait(lambda: not running(sim), 20.0)
    sim.heal()
    sim.let_pass(10.0)
    assert sim.items("ann") == ["tea"]


@pytest.mark.parametrize("then", ["the split moves", "its node dies", "the child moves"])
def test_a_state_kept_without_a_quorum_is_logged_when_a_later_one_wins(shop, caplog, then):
    sim = shop(quorum=list(NODES))
    sim.cart("ann", A)
    sim.partition([A], [B, C])
    sim.let_pass(40.0)
    (pid,) = running(sim)["ann"]
    other = B if pid.node == C else C
    sim.call(other, gen_server.call, pid, "milk")
    if then == "the split moves":
        sim.heal()
        sim.partition([A, other], [pid.node])
        sim.let_pass(15.0)
    elif then == "its node dies":
        sim.kill(pid.node)
    else:
        sim.ask(other, "set_members", [A, other])
        sim.let_pass(5.0)
    sim.heal()
    sim.let_pass(30.0)
    assert sim.items("ann") == ([] if then == "its node dies" else ["milk"])
    assert len(logged(caplog, "taken over before its hand-off arrived")) == 1
