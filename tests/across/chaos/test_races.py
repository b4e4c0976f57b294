"""Short operations beside a second party that ends whatever it finds, at random instants.

Threads change as often as Python lets them. Whatever is killed, stopped or cancelled: nobody waits
for ever, no name has a dead holder, and no process is left over. A failure names the operation and
the seed; ``OTPY_RACES_SEED`` sets the seed, ``OTPY_RACES_SECONDS`` the time for each operation.
A seed repeats the choices, not the instants: give such a run more time.
"""

import asyncio
import gc
import inspect
import logging
import os
import random
import sys
import threading
import time

import pytest

from otpy import (
    ChildSpec,
    Down,
    GenServer,
    NoReply,
    Ok,
    OtpyError,
    ProcessExit,
    Reply,
    Stop,
    agent,
    aio,
    erpc,
    gen_server,
    process,
    self_pid,
    supervisor,
    task,
)
from otpy.testing import eventually
from tests.helpers.seeds import seed

pytestmark = pytest.mark.search

SECONDS = float(os.environ.get("OTPY_RACES_SECONDS", "0.5"))
SEED = seed("OTPY_RACES_SEED")
WAIT = 30.0  # seconds after which somebody counts as waiting for ever
PARTIES = 3  # operations at a time
LONGEST = 0.0005  # seconds between two ends
OPERATING = "operating"  # the name of the asyncio tasks that do an operation, or a step of one


class Server(GenServer):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        if request == "later":
            gen_server.cast(self_pid(), from_)
            return NoReply()
        return Reply(request)

    def handle_cast(self, request, state):
        if request == "stop":
            return Stop("normal", state)
        gen_server.reply(request, "later")
        return None


class Green(Server, green=True):
    pass


class Trapping(Server):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(arg)


class Awaiting(Server):
    async def init(self, arg):
        await asyncio.sleep(0)
        return Ok(arg)


SERVERS = [Server, Green, Trapping, Awaiting]


# The operations. Each runs in a process of its own and may be ended in its midst.


def start_named(node, dice):
    gen_server.start(dice.choice(SERVERS), 0, name="x", timeout=WAIT)
    gen_server.cast("x", "stop")


def start_link_named(node, dice):
    pid = gen_server.start_link(dice.choice(SERVERS), 0, name="x", timeout=WAIT)
    gen_server.stop(pid, "normal", WAIT)


def call(node, dice):
    pid = gen_server.start_link(dice.choice(SERVERS), 0, timeout=WAIT)
    for request in ("now", "later"):
        assert gen_server.call(pid, request, timeout=WAIT) == request


def call_beside_stop(node, dice):
    pid = gen_server.start_link(dice.choice(SERVERS), 0, timeout=WAIT)
    gen_server.cast(pid, "stop")
    gen_server.call(pid, "now", timeout=WAIT)


def send_request(node, dice):
    pid = gen_server.start_link(dice.choice(SERVERS), 0, timeout=WAIT)
    request = gen_server.send_request(pid, dice.choice(["now", "later"]))
    assert gen_server.receive_response(request, WAIT) != "timeout"


def erpc_call(node, dice):
    assert erpc.call(node.name, abs, -1, timeout=WAIT, green=dice.random() < 0.5) == 1


def multi_call(node, dice):
    gen_server.start_link(dice.choice(SERVERS), 0, name="x", timeout=WAIT)
    gen_server.multi_call("x", dice.choice(["now", "later"]), timeout=WAIT)


def tasks(node, dice):
    started = [task.async_(abs, -n, green=dice.random() < 0.5) for n in range(3)]
    assert task.await_many(started, timeout=WAIT) == [0, 1, 2]


def agents(node, dice):
    pid = agent.start_link(lambda: 1, name="x", timeout=WAIT, green=dice.random() < 0.5)
    assert agent.get(pid, abs, timeout=WAIT) == 1
    agent.stop(pid, "normal", WAIT)


def restarts(node, dice):
    def child(name):
        cls = dice.choice(SERVERS)
        return ChildSpec(name, (lambda: gen_server.start_link(cls, 0, name=name), ()))

    pid = supervisor.start_link(
        [child("x"), child("y")], strategy="one_for_all", max_restarts=100, name="boss"
    )
    for name in ("x", "y"):
        victim = process.whereis(name)
        if victim is not None:
            process.exit(victim, "kill")
        gen_server.call(pid, ("which_children",), timeout=WAIT)
    supervisor.stop(pid, "normal", WAIT)


def monitors(node, dice):
    process.flag(trap_exit=True)
    pid = process.spawn(lambda: None, green=dice.random() < 0.5)
    process.link(pid)
    ref = process.monitor(pid)
    process.receive(Down, where=lambda down: down.ref == ref, timeout=WAIT)
    process.receive(where=lambda item: getattr(item, "pid", None) == pid, timeout=WAIT)


async def cancelled(node, dice):
    cls = dice.choice(SERVERS)
    start = dice.choice([aio.start, aio.start_link, aio.start_monitor])
    steps = [
        lambda: start(cls, 0, name="x"),
        lambda: aio.call("x", "later", timeout=WAIT),
        lambda: aio.multi_call("x", "now", timeout=WAIT),
        lambda: aio.erpc.call(node.name, abs, -1, timeout=WAIT),
    ]
    for step in steps:
        doing = asyncio.create_task(step(), name=OPERATING)
        for _ in range(dice.randrange(8)):
            await asyncio.sleep(0)
        if dice.random() < 0.5:
            doing.cancel()
        try:
            await doing
        except asyncio.CancelledError:
            if asyncio.current_task().cancelling():
                raise


OPERATIONS = [
    start_named,
    start_link_named,
    call,
    call_beside_stop,
    send_request,
    erpc_call,
    multi_call,
    tasks,
    agents,
    restarts,
    monitors,
    cancelled,
]
UNLINKED = (start_named, cancelled)  # a caller's death may leave a server, as in OTP


async def operating_tasks_end():
    """Wait for the tasks of operations. A plain task outlives the process that has created it."""
    while left := [one for one in asyncio.all_tasks() if one.get_name() == OPERATING]:
        await asyncio.wait(left)


def kill_unlinked_server():
    """Kill the server that an operation may have left, once nothing can start another."""
    task.await_(task.async_(operating_tasks_end), 2 * WAIT)
    if (left := process.whereis("x")) is not None:
        process.exit(left, "kill")


class Races:
    """Operations at work on a node, and the party that ends their processes."""

    def __init__(self, node, operation, seed):
        self.node = node
        self.operation = operation
        self.dice = random.Random(seed)
        self.before = set(node.procs)
        self.until = time.monotonic() + SECONDS
        self.wrong = []
        self.done = 0

    def goes_on(self):
        """Tell whether the parties go on. A stall may use up their time before they have begun."""
        return not self.wrong and (time.monotonic() < self.until or self.done < PARTIES)

    def judge(self, error):
        """Keep an error that no death can explain."""
        late = isinstance(error, TimeoutError) or "timeout" in repr(getattr(error, "reason", ""))
        if late or not isinstance(error, OtpyError) or "no answer can come" in str(error):
            self.wrong.append(repr(error))

    def body(self, dice):
        """What a process of the first party does."""
        try:
            self.operation(self.node, dice)
        except Exception as error:  # noqa: BLE001 - it is judged
            self.judge(error)
        process.exit("shutdown")  # and what is linked to it ends, too

    async def body_later(self, dice):
        asyncio.current_task().set_name(OPERATING)
        try:
            await self.operation(self.node, dice)
        except Exception as error:  # noqa: BLE001 - it is judged
            self.judge(error)
        raise ProcessExit("shutdown")

    def operate(self, dice):
        """Do the operation again and again, each time in a new process."""
        body = self.body_later if inspect.iscoroutinefunction(self.operation) else self.body
        while self.goes_on():
            pid, ref = process.spawn_monitor(body, random.Random(dice.random()))
            try:
                process.receive(Down, where=lambda down, ref=ref: down.ref == ref, timeout=2 * WAIT)
            except TimeoutError:
                self.wrong.append(f"{pid!r} never ended")
            self.done += 1

    def end(self, keep):
        """End processes at random instants."""
        dice = self.dice
        with self.node.attached() as me:
            while self.goes_on():
                then = time.perf_counter() + dice.random() * LONGEST
                while time.perf_counter() < then:
                    pass
                found = [pid for pid in list(self.node.procs) if pid not in keep and pid != me]
                if found:
                    process.exit(dice.choice(found), dice.choice(["kill", "shutdown", "boom"]))

    def run(self):
        """Let both parties work."""
        ready = threading.Barrier(PARTIES + 1)
        keep = self.before

        def party(dice):
            with self.node.attached() as me:
                keep.add(me)
                ready.wait()
                self.operate(dice)

        threads = [
            threading.Thread(target=party, args=(random.Random(self.dice.random()),))
            for _ in range(PARTIES)
        ]
        for thread in threads:
            thread.start()
        ready.wait()
        self.end(keep)
        for thread in threads:
            thread.join()
        if self.operation in UNLINKED:
            with self.node.attached():
                kill_unlinked_server()


@pytest.fixture
def often(monkeypatch):
    """Threads change at nearly every instruction, and reports of crashes cost no time."""
    before = sys.getswitchinterval()
    logging.disable(logging.CRITICAL)
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(before)
    gc.collect()  # now, as asyncio logs the exceptions of tasks that nobody looked at
    logging.disable(logging.NOTSET)


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda operation: operation.__name__)
def test_whatever_ends_nothing_waits_and_nothing_is_left(node, often, operation):
    races = Races(node, operation, f"{SEED} {operation.__name__}")
    before = set(node.procs)
    races.run()
    told = f"{operation.__name__}, OTPY_RACES_SEED={SEED}, after {races.done} times"
    assert not races.wrong, f"{told}: {races.wrong[:3]}"
    assert races.done, told

    def nothing_is_left():
        left = [proc for pid, proc in node.procs.copy().items() if pid not in before]
        assert not left, f"{told}: {[(proc, proc.name, proc.fn) for proc in left]}"
        names = node.names.table.copy()
        dead = {name: pid for name, pid in names.items() if pid not in node.procs}
        assert not dead, f"{told}: {dead}"
        return True

    eventually(nothing_is_left, WAIT)


def test_a_server_that_a_plain_task_starts_after_its_creators_death_is_not_overlooked(node):
    killed, started = threading.Event(), []

    async def step():
        started.append(await aio.start(Server, 0, name="x"))

    async def creator(test):
        doing = asyncio.create_task(step(), name=OPERATING)
        process.send(test, "created")
        killed.wait()  # holds the event loop, as a busy machine may
        while not doing.done():
            await asyncio.sleep(0)

    pid, _ = process.spawn_monitor(creator, self_pid())
    process.receive(str, timeout=WAIT)
    process.exit(pid, "kill")
    process.receive(Down, timeout=WAIT)
    assert process.whereis("x") is None
    killed.set()
    kill_unlinked_server()
    (server,) = started
    eventually(lambda: not process.alive(server))
