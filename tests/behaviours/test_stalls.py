"""Callbacks that hang, ``stall_limit``, two holders at once, and the pause of a failing tick."""

import asyncio
import logging
import math
import threading
from datetime import timedelta
from unittest import mock

import pytest

from otpy import (
    Agent,
    BadArgument,
    CallExit,
    GenServer,
    GenStatem,
    Global,
    Leader,
    NoReply,
    Ok,
    Reply,
    StartError,
    Supervisor,
    Via,
    gen_server,
    gen_statem,
    global_,
    horde,
    process,
    ra,
    supervisor,
)
from otpy._inspection.merging import held_twice
from otpy._inspection.overview import overview
from otpy._simulation.cluster import ClusterSimulation
from otpy.election import Pg
from otpy.testing import Simulation, eventually
from otpy.tools.look.ls import warnings_of
from tests.helpers.free_threads import skip_if_tasks_have_no_stacks

NODES = A, B, C = ("a@sim", "b@sim", "c@sim")
DAY = 86_400
REGISTRY = horde.registry.child_spec(name="r")
ELECTIONS = ra.ClusterSpec("elections", ra.Elections, NODES)


def hang(seconds=math.inf):
    process.sleep(seconds)


class Sleeper(GenServer):
    def handle_cast(self, seconds, state):
        hang(seconds)

    def handle_call(self, request, from_, state):
        return Reply(process.self_pid())


class Limited(Sleeper, stall_limit=timedelta(seconds=30)):
    pass


class AnyMachine(GenStatem, callback_mode="handle_event_function"):
    pass


class Tree(Supervisor):
    def init(self, children):
        return supervisor.init(children)


def stalled(sim):
    found = [one for node in sim.nodes.values() for one in node.problems.current()]
    return [one["text"] for one in found if one["kind"] == "callback_stalled"]


def is_alive(sim, pid):
    return pid in sim.nodes[pid.node].procs


def cluster(*children, nodes=NODES):
    sim = ClusterSimulation(0, nodes, start=lambda: supervisor.start_link(list(children)))
    sim.let_pass(10)
    return sim


def innermost_child(kind, child, name=None):
    top = supervisor.start_link(kind, [(Tree, [child])], name=name)
    process.unlink(top)
    return supervisor.which_children(supervisor.which_children(top)[0].pid)[0].pid


def registered(kind):
    pid = gen_server.start(kind, None)
    global_.register_name("job", pid)
    return pid


def elected(kind):
    candidate = innermost_child(Tree, supervisor.child_spec(kind, election=Global("job")))
    return gen_server.call(candidate, "pid")


HOLDERS = {
    "elected": elected,
    "global": lambda kind: gen_server.start(kind, None, name=Global("job")),
    "quorum": lambda kind: gen_server.start(kind, None, name=Global("job", quorum=NODES)),
    "registered": registered,
    "via": lambda kind: gen_server.start(kind, None, name=Via(horde.registry, ("r", "job"))),
    "key": lambda kind: horde.call("h", (kind, "ann"), "pid"),
    "child": lambda kind: horde.dynamic_supervisor.start_child("h", kind),
    "below": lambda kind: innermost_child(Tree, kind, Global("jobs")),
}


@pytest.mark.parametrize("how", HOLDERS)
def test_a_holder_that_hangs_is_a_problem_until_its_callback_returns(how):
    sim = cluster(REGISTRY, horde.child_spec(name="h"))
    sim.call(A, gen_server.cast, sim.call(A, HOLDERS[how], Sleeper), 15)
    sim.let_pass(9)
    assert not stalled(sim)
    sim.let_pass(4)
    (text,) = stalled(sim)
    assert "handle_cast of" in text
    assert " hang, called from " in text
    sim.let_pass(4)
    assert not stalled(sim)


@pytest.mark.parametrize("how", HOLDERS)
def test_stall_limit_ends_a_holder(how):
    sim = cluster(REGISTRY, horde.child_spec(name="h"))
    pid = sim.call(A, HOLDERS[how], Limited)
    sim.call(A, gen_server.cast, pid, math.inf)
    sim.let_pass(13)
    assert not stalled(sim)
    sim.let_pass(16)
    assert stalled(sim)
    assert is_alive(sim, pid)
    sim.let_pass(5)
    assert not is_alive(sim, pid)
    assert not stalled(sim)


def test_many_keys_that_hang_are_one_problem():
    sim = cluster(horde.child_spec(name="h"), nodes=(A,))
    sim.call(A, lambda: [horde.cast("h", (Sleeper, key), 60) for key in range(20)])
    sim.let_pass(13)
    (text,) = stalled(sim)
    assert "19 more" in text


def test_a_server_that_holds_nothing_may_take_its_time():
    sim = Simulation(0)
    sim.run(lambda: gen_server.cast(innermost_child(Tree, Sleeper), math.inf))
    sim.settle()
    assert not stalled(sim)


@pytest.mark.parametrize(("every", "after"), [(0.1, 10), (6, 60), (DAY, 3600)])
def test_a_tick_is_a_problem_after_ten_intervals_and_the_simulation_goes_quiet(every, after):
    class Job(GenServer, every=every):
        def handle_tick(self, state):
            hang()

    sim = Simulation(0)
    began = sim.sched.clock.time
    sim.run(gen_server.start, Job, None)
    sim.settle()
    assert "handle_tick" in stalled(sim)[0]
    assert after <= sim.sched.clock.time - began <= after + 2


def test_a_supervisor_class_sets_the_limit_of_all_below_it_that_have_none():
    class Strict(Tree, stall_limit=3):
        pass

    class Endless(Sleeper, stall_limit=math.inf):
        pass

    sim = Simulation(0)
    pids = [sim.run(innermost_child, Strict, kind) for kind in (Sleeper, Endless)]
    sim.run(lambda: [gen_server.cast(pid, math.inf) for pid in pids])
    sim.settle()
    assert [is_alive(sim, pid) for pid in pids] == [False, True]
    assert not stalled(sim)


def test_a_supervisor_may_wait_for_its_children_for_longer_than_the_limit():
    class Strict(Tree, stall_limit=3):
        pass

    class Slow(GenServer):
        def init(self, arg):
            return Ok(hang(2))

    children = [supervisor.child_spec(Slow, id=number) for number in range(5)]
    assert Simulation(0).run(lambda: process.alive(supervisor.start_link(Strict, children)))


@pytest.mark.parametrize("base", [GenServer, AnyMachine, Supervisor, Agent])
def test_the_limit_covers_init(base):
    class Stuck(base, stall_limit=2):
        init = first = staticmethod(lambda arg: hang())

    def body():
        process.flag(trap_exit=True)
        Stuck.start_link(None)

    with pytest.raises(StartError) as failed:
        Simulation(0).run(body)
    assert failed.value.reason == ("stall_limit", 2)


def test_many_short_callbacks_in_a_row_are_no_stall():
    class Chain(Limited):
        def init(self, left):
            return Ok(None, continue_=left)

        def handle_continue(self, left, state):
            hang(20)
            return NoReply(continue_=left - 1) if left else None

    class Machine(AnyMachine, stall_limit=30):
        def init(self, count):
            return gen_statem.Ok(
                "on", None, [gen_statem.NextEvent(gen_statem.Internal(), 0)] * count
            )

        def handle_event(self, type_, content, state, data):
            hang(20)
            return gen_statem.KeepState(data)

    sim = Simulation(0)
    pids = [sim.run(gen_server.start, Chain, 3), sim.run(gen_statem.start, Machine, 3)]
    sim.run(lambda: [gen_server.cast(pids[0], 20) for _ in range(3)])
    sim.run(hang, 1000)
    assert all(is_alive(sim, pid) for pid in pids)


def test_the_time_for_which_a_node_is_frozen_does_not_count():
    sim = cluster(nodes=(A,))
    pid = sim.call(A, gen_server.start, Limited, None)
    sim.call(A, gen_server.cast, pid, 110)
    sim.let_pass(3)
    sim.pause(A)
    sim.let_pass(100)
    sim.resume(A)
    sim.let_pass(20)
    assert is_alive(sim, pid)


@pytest.mark.parametrize("limit", [0, -1, "5", True])
@pytest.mark.parametrize("base", [GenServer, Agent])
def test_a_bad_limit_is_refused(base, limit):
    with pytest.raises(BadArgument, match="stall_limit"):
        type("Bad", (base,), {}, stall_limit=limit)


# Real threads, tasks and OS processes.


RELEASED = threading.Event()


def block(seconds):
    RELEASED.wait(seconds)


class OnThread(GenServer, stall_limit=0.4):
    def handle_cast(self, seconds, state):
        block(seconds)

    def handle_call(self, request, from_, state):
        return Reply("here")


class Green(OnThread, green=True):
    def handle_cast(self, seconds, state):
        hang(seconds)


class Awaiting(OnThread):
    async def handle_cast(self, seconds, state):
        await asyncio.sleep(seconds)


class BlockingItsLoop(OnThread):
    async def handle_cast(self, seconds, state):
        block(seconds)


class Isolated(OnThread, isolated=True, stall_limit=8):
    pass


class IsolatedAwaiting(Awaiting, isolated=True, stall_limit=8):
    pass


@pytest.mark.parametrize(
    "kind",
    [
        *(OnThread, Green, Awaiting, BlockingItsLoop),
        *(pytest.param(kind, marks=pytest.mark.long) for kind in (Isolated, IsolatedAwaiting)),
    ],
)
def test_every_kind_of_process_is_ended_with_its_stack_in_the_log(node, caplog, kind):
    if kind in (Awaiting, BlockingItsLoop):
        skip_if_tasks_have_no_stacks()
    RELEASED.clear()
    idle, pid = gen_server.start(kind, None), gen_server.start(kind, None)
    for _ in range(35):
        gen_server.cast(pid, 0.02)
    assert gen_server.call(pid, None) == "here"
    gen_server.cast(pid, 60)
    with pytest.raises(CallExit) as failed:
        gen_server.call(pid, None, timeout=30)
    RELEASED.set()
    assert failed.value.reason[0] == "stall_limit"
    (line,) = eventually(lambda: [one for one in caplog.messages if "exceeds stall_limit" in one])
    assert "test_stalls.py:" in line
    assert line.endswith(" handle_cast")
    gen_server.stop(idle)  # it still runs
    eventually(lambda: not node.orphans)


# Leaders and standbys.


def answers(sim):
    extra = {"error": None, "silent_since": None}
    with mock.patch("otpy._runtime._watch.vitals.own_memory"):  # it reads a file
        return [
            {"node": x, **extra, **sim.call(x, overview, node)} for x, node in sim.nodes.items()
        ]


@pytest.mark.parametrize(
    ("election", "needs"),
    [
        (Global("job"), []),
        (Global("job", quorum=NODES), []),
        (Pg("job"), []),
        (horde.Horde("job", "r"), [REGISTRY]),
        (ra.Raft("job"), [ra.child_spec(data_dir="ra", clusters=[ELECTIONS])]),
    ],
    ids=["global", "quorum", "pg", "horde", "raft"],
)
def test_a_leader_that_hangs_loses_its_term_and_shows_as_a_second_holder(election, needs):
    ticks = []

    class Job(Leader, election=election, every=1, stall_limit=0.5):
        handle_cast = Sleeper.handle_cast

        def handle_tick(self, state):
            ticks.append(process.self_pid())

    sim = cluster(*needs, Job)
    sim.let_pass(20)
    (first,) = set(ticks[-10:])
    assert not held_twice(answers(sim))
    sim.call(A, gen_server.cast, first, 30)
    sim.let_pass(25)
    assert first not in ticks[-10:]
    rows = answers(sim)
    assert {one["kind"] for one in warnings_of(rows)} >= {"two_holders", "callback_stalled"}
    list_problems = pytest.importorskip("otpy.observer._problems").list_problems
    assert any("has 2 holders" in one["text"] for one in list_problems(rows, [], [], 0))
    sim.let_pass(10)
    assert is_alive(sim, first)
    assert not held_twice(answers(sim))
    assert not stalled(sim)
    for _ in range(2):  # it is a candidate again
        if ticks[-1] != first:
            sim.call(A, gen_server.cast, ticks[-1], math.inf)
            sim.let_pass(15)
    assert ticks[-1] == first


def test_the_tasks_of_a_leader_that_hangs_end_before_the_next_leader_begins():
    tasks, alive = [], []

    class Job(Leader, election=Global("job", quorum=NODES), stall_limit=20):
        def elected(self, state, lease):
            alive.extend(is_alive(sim, one) for one in tasks)
            tasks.append(process.spawn_link(hang))
            hang()

    sim = cluster(Job)
    sim.let_pass(25)
    assert alive == [False]


class Named(Sleeper, name=Global("job")):
    pass


def test_the_holders_on_both_sides_of_a_split_are_reported_until_it_heals():
    sim = cluster(Named)
    holder = sim.whereis(A, "job").node
    sim.partition([holder], [one for one in NODES if one != holder])
    sim.let_pass(30)
    assert [name for name, _ in held_twice(answers(sim))] == ["job"]
    sim.heal()
    sim.let_pass(30)
    assert not held_twice(answers(sim))


def test_a_hand_over_between_two_answers_and_a_silent_node_are_no_second_holder():
    sim = cluster(Named)
    before = answers(sim)
    sim.kill(sim.whereis(A, "job").node)
    sim.wait(lambda: any(one["holders"] for one in answers(sim)))
    assert not held_twice([*before, *answers(sim), {"node": "silent@sim", "error": "timeout"}])


def test_the_first_holder_and_a_horde_that_takes_over_say_so(caplog):
    caplog.set_level(logging.INFO)
    sim = cluster(Named, horde.child_spec(name="h"))
    assert "leads: it has the name 'job'" in caplog.text
    sim.kill(sim.call(A, HOLDERS["child"], Sleeper).node)
    sim.let_pass(30)
    assert "takes over 1 child" in caplog.text


@pytest.mark.parametrize(("base", "option"), [(GenServer, "name"), (Leader, "election")])
def test_an_hourly_tick_that_raises_runs_twice_on_each_node_and_then_pauses(base, option):
    runs = []

    class Report(base, every=3600, **{option: Global("report")}):
        def handle_tick(self, state):
            runs.append(process.self_pid())
            raise ConnectionError

    sim = cluster(Report)
    sim.let_pass(45)
    assert len(runs) == 6
    sim.let_pass(45)
    assert len(runs) == 9


@pytest.mark.parametrize(("options", "most"), [({}, 6), ({"backoff": (10, 10)}, 18)])
def test_an_elected_tick_pauses_by_its_interval_unless_a_backoff_is_given(options, most):
    runs = []

    class Report(GenServer, every=3600):
        def handle_tick(self, state):
            runs.append(process.self_pid())
            raise ConnectionError

    sim = cluster(supervisor.child_spec(Report, election=Global("report"), **options))
    sim.let_pass(45)
    assert most / 2 < len(runs) <= most + 2  # nodes that start together lead for a moment


@pytest.mark.parametrize("seconds", [0, 700])
def test_only_a_second_failed_tick_in_a_row_takes_a_cache_down_for_long(seconds):
    outcomes = ["good", "bad", "good", "bad", "bad", "good"]
    begins = []

    class Rates(GenServer, every=3600):
        def handle_tick(self, state):
            begins.append(process.monotonic_time())
            if outcomes.pop(0) == "bad":
                process.sleep(seconds)
                raise ConnectionError

    def program():
        supervisor.start_link([Rates])
        process.sleep(10_000)

    Simulation(1).run(program, limit=20_000)
    pauses = [begins[at + 1] - begins[at] - seconds for at in (1, 3, 4)]
    assert max(pauses[:2]) < 0.2
    assert 60 <= pauses[2] <= 90


def test_a_ticking_server_that_crashes_outside_a_tick_is_back_at_once():
    class Cache(GenServer, name="cache", every=DAY):
        def handle_tick(self, state):
            pass

    sim = cluster(Cache)
    before = sim.call(A, process.whereis, "cache")
    sim.call(A, process.exit, before, "boom")
    sim.let_pass(1)
    assert sim.call(A, process.whereis, "cache") not in (None, before)
