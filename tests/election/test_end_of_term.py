"""The processes that a leader starts in a term end with it, before the next term begins."""

import asyncio
import threading

import pytest

from otpy import (
    At,
    Down,
    GenServer,
    Global,
    Leader,
    NoReply,
    Ok,
    Reply,
    Stop,
    election,
    gen_server,
    global_,
    process,
    self_pid,
    supervisor,
    task,
    task_supervisor,
)
from otpy._runtime._ending.term import HAND_OVER_TIME
from otpy.testing import eventually
from tests.helpers.simulations import simulated as simulated

A, B = "a@sim", "b@sim"


def forever():
    process.sleep(float("inf"))


def deaf():
    process.flag(trap_exit=True)
    forever()


def unlinked():
    tree = supervisor.start_link([GenServer])
    process.unlink(tree)
    return supervisor.which_children(tree)[0].pid


class Doer(Leader, election=Global("job")):
    """Runs the functions that it is called with, and keeps the messages that it gets."""

    def init(self, arg):
        self.of_init = task.start_link(forever)
        return Ok([])

    def handle_call(self, fn, from_, messages):
        return Reply(fn(self, messages))

    def handle_info(self, message, messages):
        messages.append(message)


@pytest.fixture
def sim(simulated):
    return simulated(2, lambda: task_supervisor.start_link(name="tasks"))


def leading(sim, kind=Doer):
    pid = sim.call(A, gen_server.start, kind, None)
    sim.let_pass(1)
    return pid


def run_in(sim, pid, fn):
    return sim.call(A, gen_server.call, pid, lambda *_: fn())


def lives(sim, pid):
    return pid in sim.nodes[pid.node].procs


def on_another_node():
    return task_supervisor.async_(At("tasks", B), forever).pid


OF_THE_TERM = {
    "task": lambda: task.async_(forever).pid,
    "coroutine": lambda: task.async_(asyncio.sleep, 1e6).pid,
    "process": lambda: process.spawn_link(forever),
    "process that ignores exits": lambda: process.spawn_link(deaf),
    "task of a finished task": lambda: task.await_(task.async_(task.start_link, forever)),
    "supervised task": lambda: task_supervisor.async_("tasks", forever).pid,
    "task on another node": on_another_node,
    "server": lambda: gen_server.start_link(GenServer, None),
    "tree": lambda: supervisor.which_children(supervisor.start_link([GenServer]))[0].pid,
}
ENDS = {
    "resignation": election.resign,
    "normal stop": gen_server.stop,
    "kill": lambda pid: process.exit(pid, "kill"),
}


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("started", OF_THE_TERM)
def test_what_a_term_has_started_is_gone_when_the_next_one_begins(sim, started, end):
    first = leading(sim)
    second = sim.call(B, gen_server.start, Doer, None)
    pid = run_in(sim, first, OF_THE_TERM[started])
    sim.let_pass(1)
    assert lives(sim, pid)
    sim.call(A, ENDS[end], first)
    waited = sim.wait(lambda: sim.whereis(B, "job") == second)
    assert not lives(sim, pid)
    assert waited < 2 or started == "process that ignores exits"
    if end == "resignation":
        assert sim.call(A, gen_server.call, first, lambda _, messages: messages) == []


def test_tasks_of_init_and_of_a_follower_and_unlinked_ones_live_on(sim):
    first = leading(sim)
    sim.call(B, gen_server.start, Doer, None)
    pids = [sim.call(A, gen_server.call, first, lambda doer, _: doer.of_init)]
    pids += [run_in(sim, first, unlinked), run_in(sim, first, lambda: task.start(forever))]
    sim.call(A, election.resign, first)
    sim.let_pass(1)
    pids.append(run_in(sim, first, lambda: task.start_link(forever)))
    sim.let_pass(30)
    assert [lives(sim, pid) for pid in pids] == [True] * 4


def test_a_leader_that_is_busy_loses_its_tasks_all_the_same(sim):
    first = leading(sim)
    pid = run_in(sim, first, OF_THE_TERM["task"])
    sim.call(A, gen_server.send_request, first, lambda *_: forever())
    sim.call(A, global_.unregister_name, "job")
    assert sim.wait(lambda: not lives(sim, pid)) == pytest.approx(HAND_OVER_TIME, abs=0.2)
    assert lives(sim, first)


def test_surrendered_can_still_stop_the_processes_of_its_term(sim):
    class Tidy(Doer):
        def elected(self, state, lease):
            self.tree = supervisor.start_link([GenServer])

        def surrendered(self, state):
            process.sleep(2 * HAND_OVER_TIME)  # nobody else can lead meanwhile
            supervisor.stop(self.tree)
            return NoReply(["stopped"])

    first = leading(sim, Tidy)
    sim.call(A, election.resign, first)
    sim.let_pass(30)
    assert sim.call(A, gen_server.call, first, lambda _, state: state) == ["stopped"]
    assert lives(sim, sim.call(A, gen_server.call, first, lambda tidy, _: tidy.tree))


@pytest.mark.parametrize(("end", "reason"), [("resignation", "tired"), ("normal stop", "normal")])
def test_an_async_surrendered_is_awaited_and_may_stop(sim, end, reason):
    steps = []

    class Feed(Leader, election=Global("job")):
        async def elected(self, state, lease):
            steps.append("elected")

        async def surrendered(self, state):
            await asyncio.sleep(2)
            return Stop("tired", state="closed")

        async def terminate(self, reason, state):
            steps.append((reason, state))

    first = leading(sim, Feed)
    sim.call(B, gen_server.start, Feed, None)
    sim.call(A, ENDS[end], first)
    sim.let_pass(10)
    assert steps == ["elected", (reason, "closed"), "elected"]


def test_a_name_is_free_and_its_tasks_have_ended_when_stop_returns(node):
    class Feed(GenServer, name=Global("feed")):
        def init(self, tasks):
            tasks.append(task.async_(asyncio.sleep, 1e6).pid)
            return Ok(None)

    tasks = []
    for _ in range(20):
        gen_server.stop(gen_server.start(Feed, tasks))
        assert not process.alive(tasks[-1])


async def in_a_thread_of_asyncio(work):
    await asyncio.to_thread(work)


@pytest.mark.otpy_leaves_processes
@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize(
    "start",
    [
        task.start_link,
        lambda work: task.start_link(process.blocking, work, green=True),
        lambda work: task.start_link(in_a_thread_of_asyncio, work),
    ],
    ids=["thread", "green", "async"],
)
def test_the_next_leader_waits_for_code_that_cannot_be_stopped(node, start, end):
    me, began, release = self_pid(), threading.Event(), threading.Event()

    def work():
        began.set()
        release.wait(30)

    class Job(Leader, election=election.Memory("job", ttl=60)):
        def elected(self, is_first, lease):
            process.send(me, ("elected", start(work) if is_first else release.is_set()))

    node.orphan_grace = 60  # after that, the successor would begin anyway
    first = gen_server.start(Job, True)
    _, pid = process.receive(tuple, timeout=30)
    assert began.wait(30)
    gen_server.start(Job, False)
    process.monitor(pid)
    process.spawn(ENDS[end], first)
    process.receive(Down, timeout=30)
    process.send_after(me, ("no successor yet",), 0.1)
    assert process.receive(tuple, timeout=30) == ("no successor yet",)
    release.set()
    assert process.receive(tuple, timeout=30) == ("elected", True)
    assert eventually(lambda: not node.orphans)
