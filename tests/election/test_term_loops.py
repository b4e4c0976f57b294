"""The loop that ``elected`` begins ends with its term, and all other timers go on."""

import asyncio
import threading
from queue import SimpleQueue

import pytest

from otpy import (
    At,
    Global,
    Leader,
    NoReply,
    Ok,
    Reply,
    Timeout,
    election,
    gen_server,
    node,
    process,
    self_pid,
    sys,
    timer,
)
from otpy.testing import eventually
from tests.election.simulated import A, B, Cluster
from tests.helpers.simulations import simulated as simulated

DROPPED = "dropped a timer or message of the loop that elected began"


def after(dest):
    return lambda: process.send_after(dest(), "poll", 1) and None


def then_wait(send):
    """Return a step that sends "wait" at once, whose handler sets the next timer."""
    return lambda: send("wait") and None


# Each way to take a loop's next step, one second later.
STEPS = {
    "timer": after(self_pid),
    "timer_to_name": after(lambda: "poller"),
    "timer_module": lambda: timer.send_after(1, "poll") and None,
    "timeout": lambda: NoReply(timeout=1),
    "continue": lambda: NoReply(continue_="wait"),
    "message": then_wait(lambda word: process.send(self_pid(), word)),
    "message_to_at": then_wait(lambda word: process.send(At("poller", node.self_()), word)),
    "cast": then_wait(lambda word: gen_server.cast("poller", word)),
    "cast_to_at": then_wait(lambda word: gen_server.cast(At("poller", node.self_()), word)),
}
INTERVALS = {
    "interval": lambda: timer.send_interval(1, "poll"),
    "interval_to_name": lambda: timer.send_interval(1, "poller", "poll"),
    "apply_interval": lambda: timer.apply_interval(1, process.send, self_pid(), "poll"),
}


def poller(chosen, polls, first, again, runs_as="thread", **options):
    class Poller(Leader, election=chosen, name="poller", green=runs_as == "green", **options):
        def elected(self, state, lease):
            return first()

        def handle_info(self, message, state):
            if message == "wait":
                return STEPS["timer"]()
            assert message in ("poll", Timeout())
            polls.append(node.self_())
            return again()

        handle_cast = handle_continue = handle_info

        def handle_call(self, function, from_, state):
            return Reply(function())

    class AsyncPoller(Poller):
        async def elected(self, state, lease):
            await asyncio.sleep(0)
            return super().elected(state, lease)

        async def handle_info(self, message, state):
            await asyncio.sleep(0)
            return super().handle_info(message, state)

    return AsyncPoller if runs_as == "async" else Poller


def polls_after_takeovers(cluster, child, polls):
    """Move the leadership from A to B and back, and return who polls in the next ten seconds."""
    for name in (A, B):
        cluster.start(name, child)
    for name in (A, B):
        cluster.sim.call(name, election.resign, "poller")
        cluster.sim.let_pass(3.3)
    polls.clear()
    cluster.sim.let_pass(10)
    return polls


@pytest.mark.parametrize("runs_as", ["thread", "async"])
@pytest.mark.parametrize("way", [*STEPS, *INTERVALS])
def test_only_the_loop_of_the_present_term_runs(simulated, caplog, way, runs_as):
    cluster, polls = Cluster(simulated, "store"), []
    first = STEPS.get(way) or (lambda: INTERVALS[way]() and None)
    child = poller(cluster.election, polls, first, STEPS.get(way, lambda: None), runs_as)
    assert polls_after_takeovers(cluster, child, polls) == [A] * 10
    assert caplog.text.count(DROPPED) == 2  # once on each node


def test_a_timer_to_the_leaders_global_name_does_not_reach_its_successor(simulated):
    cluster, polls = Cluster(simulated, "global"), []

    def first():
        timer.send_interval(1, Global("job"), "poll")

    child = poller(cluster.election, polls, first, lambda: None)
    assert polls_after_takeovers(cluster, child, polls) == [A] * 10


def test_an_asyncio_task_of_an_earlier_term_sets_no_timer(simulated):
    cluster, polls, tasks = Cluster(simulated, "store"), [], []

    async def late():
        await asyncio.sleep(4)
        timer.send_interval(1, "poll")

    def first():
        if not tasks:
            tasks.append(asyncio.create_task(late()))

    child = poller(cluster.election, polls, first, lambda: None, "async")
    assert polls_after_takeovers(cluster, child, polls) == []
    assert tasks[0].done()


@pytest.mark.parametrize("setter", ["init", "tick", "call", "cast", "message", "surrendered"])
def test_a_loop_that_another_callback_has_begun_goes_on(simulated, caplog, setter):
    cluster, polls, step = Cluster(simulated, "store"), [], STEPS["timer"]

    class Poller(poller(cluster.election, polls, lambda: None, step), every=3600):
        def init(self, arg):
            return Ok(step() if setter == "init" else None)

        def handle_tick(self, state):
            return step() if setter == "tick" else None

        def surrendered(self, state):
            return step() if setter == "surrendered" else None

    cluster.start(A, Poller)
    requests = {"call": (gen_server.call, step), "cast": (gen_server.cast, "wait")}
    send, request = (requests | {"message": (process.send, "wait")}).get(setter, (None, None))
    if send is not None:
        cluster.sim.call(A, send, "poller", request)
    cluster.start(B, poller(cluster.election, [], lambda: None, step))
    cluster.sim.call(A, election.resign, "poller")
    cluster.sim.let_pass(3.3)
    polls.clear()
    cluster.sim.let_pass(10)
    assert polls == [A] * 10
    assert DROPPED not in caplog.text


class Worker(Leader):
    """Runs the function that it is given in each ``elected``, and reports its callbacks."""

    def init(self, arg):
        self.begin, self.seen = arg
        return Ok(None)

    def elected(self, state, lease):
        self.seen.put("elected")
        return self.begin()

    def surrendered(self, state):
        self.seen.put("surrendered")

    def handle_info(self, message, state):
        self.seen.put(message)

    handle_cast = handle_continue = handle_info


def started(begin, **options):
    """Start a leader whose first ``elected`` calls ``begin``; return it and a reader of its log."""
    seen, steps = SimpleQueue(), iter([begin])
    kind = type("Worker", (Worker,), {}, election=election.Memory("job", ttl=60), **options)
    pid = gen_server.start(kind, (lambda: next(steps, lambda: None)(), seen))
    assert seen.get(timeout=60) == "elected"
    return pid, lambda count: [seen.get(timeout=60) for _ in range(count)]


@pytest.mark.parametrize("options", [{}, {"green": True}, {"max_queue": 10}], ids=str)
def test_steps_that_wait_in_the_mailbox_are_dropped_but_not_equal_messages(node, options):
    may_return = threading.Event()

    def begin():
        process.send(self_pid(), "poll")
        gen_server.cast(self_pid(), "poll")
        process.send_after(self_pid(), "poll", 0)
        process.blocking(may_return.wait, 60)
        return NoReply(continue_="poll")

    pid, read = started(begin, **options)
    eventually(lambda: process.info(pid, "messages")["messages"].count("poll") == 2)
    process.send(pid, "poll")
    process.send(pid, "last")
    election.resign(pid)
    may_return.set()
    assert read(3) == ["surrendered", "poll", "last"]
    gen_server.stop(pid)


def test_a_step_keeps_its_term_while_the_leader_is_suspended(node):
    pid, read = started(lambda: timer.send_interval(0.001, "poll") and None)
    sys.suspend(pid)
    eventually(lambda: process.info(pid, "message_queue_len")["message_queue_len"] > 1)
    election.resign(pid)
    process.send(pid, "last")
    sys.resume(pid)
    while read(1) != ["surrendered"]:
        pass
    assert read(1) == ["last"]
    gen_server.stop(pid)


def test_a_leader_receives_its_own_message_and_its_timers_for_others_go_on(node):
    me = self_pid()

    def begin():
        process.send(self_pid(), "own")
        own, other = (process.send_after(pid, "late", 3600) for pid in (self_pid(), me))
        process.send(me, (process.receive(str), own, other))

    pid, read = started(begin)
    received, own, other = process.receive(tuple, timeout=60)
    assert received == "own"
    election.resign(pid)
    assert read(2) == ["surrendered", "elected"]
    assert process.read_timer(own) is None
    assert process.cancel_timer(other) is not None
    gen_server.stop(pid)


def test_a_timer_that_surrendered_cancels_is_no_drop(node, caplog):
    class Tidy(Worker, election=election.Memory("job", ttl=60)):
        def elected(self, state, lease):
            self.timer = process.send_after(self_pid(), "poll", 3600)
            self.seen.put("elected")

        def surrendered(self, state):
            self.seen.put(process.cancel_timer(self.timer) is not None)

    pid = gen_server.start(Tidy, (None, seen := SimpleQueue()))
    assert seen.get(timeout=60) == "elected"
    election.resign(pid)
    assert [seen.get(timeout=60) for _ in range(2)] == [True, "elected"]
    assert DROPPED not in caplog.text
    gen_server.stop(pid)
