"""A busy process shares its scheduler or event loop with its neighbours, by the clock."""

import threading

import pytest

from otpy import (
    Down,
    GenServer,
    GenStatem,
    Node,
    NoReply,
    Ok,
    aio,
    gen_server,
    gen_statem,
    process,
    self_pid,
)
from otpy._runtime.scheduler import TIME_SLICE
from otpy._simulation.scheduler import Simulation
from tests.runtime.clocks import ManualClock

STEPS = 60  # fewer than any count that ends a turn
PAUSE_AT = 10
FEW = 5


class Job:
    """Steps that each take a time slice. The job pauses in one, so that the test can act."""

    def __init__(self, node, steps=STEPS):
        self.node, self.steps, self.done = node, steps, 0
        self.paused, self.resumed, self.over = (threading.Event() for _ in range(3))
        self.turns = []

    def step(self):
        """Do a step; return whether more are left."""
        self.turns.append(self.node.user.turn)
        if isinstance(self.node.clock, ManualClock):
            self.node.clock.time += TIME_SLICE * 1.01
            if self.done == PAUSE_AT:
                self.paused.set()
                assert self.resumed.wait(30)
        self.done += 1
        if self.done == self.steps:
            self.over.set()
        return self.done < self.steps


class Backlog(GenServer, green=True):
    def init(self, job):
        for _ in range(job.steps - 1):
            gen_server.cast(self_pid(), "step")
        job.step()
        return Ok(job)

    def handle_cast(self, request, job):
        job.step()


class SendsToItself(GenServer, green=True):
    def init(self, job):
        process.send(self_pid(), "step")
        return Ok(job)

    def handle_info(self, message, job):
        if job.step():
            process.send(self_pid(), "step")


class TimesOutAtOnce(GenServer, green=True):
    def init(self, job):
        job.step()
        return Ok(job, timeout=0)

    def handle_info(self, message, job):
        return NoReply(timeout=0 if job.step() else None)


class Continues(GenServer, green=True):
    def init(self, job):
        job.step()
        return Ok(job, continue_=None)

    def handle_continue(self, arg, job):
        return NoReply(continue_=None) if job.step() else None


NEXT = [gen_statem.NextEvent(gen_statem.Internal(), None)]


class InsertsEvents(GenStatem, green=True):
    callback_mode = "handle_event_function"

    def init(self, job):
        return gen_statem.Ok("busy", job, NEXT)

    def handle_event(self, kind, content, state, job):
        return gen_statem.KeepState(job, NEXT if job.step() else [])


def as_async(base, callback):
    async def awaits_nothing(self, *args):
        return getattr(base, callback)(self, *args)

    return type(base.__name__, (base,), {callback: awaits_nothing})


def server(cls):
    return lambda job: (gen_statem if issubclass(cls, GenStatem) else gen_server).start(cls, job)


def receives(job):
    while job.step():
        process.send(self_pid(), "step")
        process.receive(str)


def polls(job):
    while job.step():
        process.send(self_pid(), "step")
        process.receive(where=lambda message: message == "step", timeout=0)


def takes_responses(job):
    for request in [gen_server.send_request("nobody", None) for _ in range(job.steps)]:
        gen_server.receive_response(request)
        job.step()


def enters_a_loop(job):
    process.send(self_pid(), "step")
    gen_server.enter_loop(SendsToItself, job)


def plays_with_a_partner(job):
    def partner(first):
        while True:
            process.send(first, process.receive())

    other = process.spawn_link(partner, self_pid(), green=True)
    while job.step():
        process.send(other, "ball")
        process.receive()


async def receives_async(job):
    while job.step():
        process.send(self_pid(), "step")
        await aio.receive(str)


def function(fn):
    return lambda job: process.spawn(fn, job, green=True)


SERVERS = {
    Backlog: "handle_cast",
    SendsToItself: "handle_info",
    TimesOutAtOnce: "handle_info",
    Continues: "handle_continue",
    InsertsEvents: "handle_event",
}
FUNCTIONS = (receives, polls, takes_responses, enters_a_loop, plays_with_a_partner)
GREEN = {
    **{f"green {cls.__name__}": server(cls) for cls in SERVERS},
    **{f"green {fn.__name__}": function(fn) for fn in FUNCTIONS},
}
BUSY = {
    **GREEN,
    **{f"async {cls.__name__}": server(as_async(cls, name)) for cls, name in SERVERS.items()},
    **{f"async init, {cls.__name__}": server(as_async(cls, "init")) for cls in SERVERS},
    "async receives": function(receives_async),
}


def waits(job, to, timeout):
    process.send(to, "waiting")
    try:
        process.receive(timeout=timeout)
    finally:
        process.send(to, job.done)
        process.exit("normal")


async def waits_async(job, to):
    process.send(to, "waiting")
    await aio.receive()
    process.send(to, job.done)


def neighbour(busy, job, timeout=None):
    """Start a process on the thread of ``busy``; when it wakes, it reports the steps done."""
    if busy in GREEN:
        pid = process.spawn(waits, job, self_pid(), timeout, green=True)
    else:
        pid = process.spawn(waits_async, job, self_pid())
    process.receive(str)
    return pid


@pytest.fixture
def job():
    with Node(clock=ManualClock(), watchdog=False) as node, node.attached():
        made = Job(node)
        yield made
        made.resumed.set()


@pytest.mark.parametrize("busy", BUSY)
def test_a_message_from_outside_waits_for_a_few_steps_of_a_busy_process(job, busy):
    idle = neighbour(busy, job)
    BUSY[busy](job)
    assert job.paused.wait(30)
    process.send(idle, "wake up")
    job.resumed.set()
    assert process.receive(int) - PAUSE_AT <= FEW


@pytest.mark.parametrize("busy", BUSY)
def test_a_kill_ends_a_busy_process_after_a_few_steps(job, busy):
    pid = BUSY[busy](job)
    ref = process.monitor(pid)
    assert job.paused.wait(30)
    process.exit(pid, "kill")
    job.resumed.set()
    assert process.receive(Down) == Down(ref, pid, "killed")
    assert job.done - PAUSE_AT <= FEW


@pytest.mark.parametrize("busy", GREEN)
def test_a_time_out_expires_in_time_beside_a_busy_process(job, busy):
    job.resumed.set()
    neighbour(busy, job, timeout=20 * TIME_SLICE)
    BUSY[busy](job)
    assert process.receive(int) <= 20 + FEW


@pytest.mark.parametrize("busy", GREEN)
def test_the_watchdog_sees_a_new_turn_for_each_slow_step(job, busy):
    job.resumed.set()
    BUSY[busy](job)
    assert job.over.wait(30)
    assert len(set(job.turns)) == STEPS


@pytest.mark.parametrize("busy", BUSY)
def test_a_busy_process_yields_in_a_simulation_whose_clock_stands_still(busy):
    simulation = Simulation(1)
    job = Job(simulation.nodes["a@sim"], steps=2_000)

    def steps_beside_a_sleep():
        BUSY[busy](job)
        while not job.done:
            process.sleep(0)
        return job.done

    assert simulation.run(steps_beside_a_sleep) < job.steps


@pytest.mark.parametrize("cls", [Continues, as_async(Continues, "handle_continue")])
def test_a_server_may_continue_more_often_than_python_may_recurse(node, cls):
    job = Job(node, steps=5_000)
    gen_server.stop(gen_server.start(cls, job))
    assert job.done == job.steps


def test_a_flood_of_posted_work_does_not_stop_ready_processes(job):
    sched, ran = job.node.user, threading.Event()

    def flood():
        if not ran.is_set():
            sched.post(None, flood)

    sched.post(None, flood)
    process.spawn(ran.set, green=True)
    try:
        assert ran.wait(30)
    finally:
        ran.set()
