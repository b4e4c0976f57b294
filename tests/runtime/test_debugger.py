"""While a thread waits in ``breakpoint()``, local timeouts and the warnings of stalls wait too."""

import asyncio
import io
import pdb
import queue
import threading
import time

import pytest

from otpy import (
    CallTimeout,
    GenServer,
    Node,
    Ok,
    Reply,
    aio,
    gen_server,
    horde,
    process,
    supervisor,
    sys,
    task,
)
from otpy._runtime._current import current
from otpy._runtime._watch import stalls
from otpy._runtime._watch.debugger import is_prompt_open
from tests.election.fixtures import nodes as nodes

TIMEOUT = 0.4  # seconds


class Prompt:
    """A real prompt of pdb, which stays open until ``close`` or for ``seconds``."""

    def __init__(self, seconds=None):
        self.seconds = seconds
        self.commands = queue.SimpleQueue()
        self.is_open = threading.Event()

    def open(self):
        debugger = pdb.Pdb(stdin=self, stdout=io.StringIO(), nosigint=True, readrc=False)
        debugger.use_rawinput = False
        debugger.set_trace()
        return "continued"

    def readline(self):
        self.is_open.set()
        try:
            self.commands.get(timeout=self.seconds or 60)
        except queue.Empty:
            pass
        return "continue\n"

    def close(self):
        self.commands.put(None)


@pytest.fixture
def elsewhere():
    """An open prompt on a thread that has nothing to do with the test's processes."""
    prompt = Prompt()
    thread = threading.Thread(target=prompt.open)
    thread.start()
    prompt.is_open.wait()
    yield prompt
    prompt.close()
    thread.join()


class Doer(GenServer):
    def handle_call(self, fn, from_, state):
        return Reply(fn())


class GreenDoer(Doer, green=True):
    pass


class PausedKey(Doer):
    def init(self, key):
        Prompt(3 * TIMEOUT).open()
        return Ok(None)


def paused():
    return Prompt(3 * TIMEOUT).open()


def call_key(cls, fn):
    supervisor.start_link([horde.child_spec(name="keys")])
    return horde.call("keys", (cls, 1), fn, TIMEOUT)


CALLS = {
    "thread": lambda pid: gen_server.call(pid, paused, TIMEOUT),
    "wait": lambda pid: gen_server.call(pid, paused, TIMEOUT, wait=True),
    "coroutine": lambda pid: asyncio.run(aio.call(pid, paused, TIMEOUT, node=current().node)),
    "key": lambda _: call_key(Doer, paused),
    "init of a key": lambda _: call_key(PausedKey, lambda: "continued"),
    "init": lambda _: gen_server.start_link(PausedKey, None, timeout=TIMEOUT) and "continued",
    "task": lambda _: task.await_(task.async_(paused), TIMEOUT),
    "tasks": lambda _: task.await_many([task.async_(paused)], TIMEOUT)[0],
}


@pytest.mark.parametrize("kind", CALLS)
def test_a_local_call_waits_for_the_prompt(start_supervised, kind):
    assert CALLS[kind](start_supervised(Doer)) == "continued"


def test_a_green_process_is_neither_reported_nor_ended_at_the_prompt(caplog):
    with Node(green_limit=TIMEOUT) as node, node.attached():
        assert gen_server.call(gen_server.start(GreenDoer, None), paused, TIMEOUT) == "continued"
    assert caplog.text == ""


def test_a_call_on_the_event_loop_that_the_prompt_has_held_gets_its_reply(node):
    class Paused(GenServer):
        async def handle_call(self, request, from_, state):
            Prompt(4 * stalls.CHECK_INTERVAL).open()
            await asyncio.sleep(0.05)
            return Reply("continued")

    class Caller(GenServer):
        async def handle_call(self, server, from_, state):
            return Reply(await aio.call(server, "pause", 2 * stalls.CHECK_INTERVAL))

    paused_server, caller = (gen_server.start_link(cls, None) for cls in (Paused, Caller))
    assert gen_server.call(caller, paused_server, None) == "continued"


def test_the_timeout_begins_again_when_the_prompt_closes(start_supervised):
    answered, closed_at = threading.Event(), []

    def hang():
        paused()
        closed_at.append(time.monotonic())
        answered.wait()

    with pytest.raises(CallTimeout):
        gen_server.call(start_supervised(Doer), hang, TIMEOUT)
    answered.set()
    assert time.monotonic() - closed_at[0] > TIMEOUT / 2


def test_a_call_to_another_node_times_out(nodes, elsewhere):
    a, b = nodes
    pid = b.run(gen_server.start, Doer, None)
    b.run(sys.suspend, pid)
    with a.attached(), pytest.raises(CallTimeout, match=f"the server on {b.name} has not replied"):
        gen_server.call(pid, "hello", TIMEOUT)


def test_a_call_in_a_program_that_stops_times_out(start_supervised, node, elsewhere):
    pid = start_supervised(Doer)
    sys.suspend(pid)
    node.deadline.begin(60)
    with pytest.raises(CallTimeout):
        gen_server.call(pid, lambda: None, TIMEOUT)
    assert is_prompt_open(node)


def test_the_deadline_of_a_stop_does_not_wait(caplog):
    prompt, node = Prompt(), Node().start()
    with node.attached():
        [row] = supervisor.which_children(supervisor.start_link([Doer]))
        process.spawn(gen_server.call, row.pid, prompt.open, None)
        prompt.is_open.wait()
        try:
            assert row.pid in node.stop(TIMEOUT)
        finally:
            prompt.close()


def test_the_warning_of_a_stall_waits(node, caplog):
    class Paused(GenServer):
        def init(self, arg):
            return Ok(Prompt(stalls.STALL_TIME + 3 * stalls.CHECK_INTERVAL).open())

    gen_server.start_link(Paused, None)
    assert caplog.text == ""
