"""A signal handler may use otpy while the main thread is in the midst of another otpy call."""

import itertools
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager

import pytest

from otpy import (
    At,
    CallExit,
    GenServer,
    NodeDown,
    NoReply,
    Ok,
    Reply,
    actor_ref,
    gen_server,
    horde,
    process,
)
from otpy import node as nodes
from otpy import sys as sys_
from otpy._runtime._current import current
from otpy._runtime.process_state import Interrupted
from tests.helpers.nodes import cluster as cluster
from tests.horde.meters import Meter
from tests.runtime.echo import Echo

HANDLERS = 400

PROGRAM = """
import random, signal, sys
from otpy import GenServer, Ok, ReceiveTimeout, Reply, gen_server, process, self_pid

class Echo(GenServer, green=GREEN):
    def init(self, arg):
        return Ok(arg)
    def handle_call(self, request, from_, state):
        return Reply(request)

echo, main, handled = gen_server.start(Echo, 0), self_pid(), 0

def handler(*_):
    global handled
    handled += 1
    assert gen_server.call(echo, ("handler", handled)) == ("handler", handled)
    if handled % 50 == 0:
        gen_server.stop(gen_server.start(Echo, 0))
        process.sleep(0.001)
    process.send(main, handled)
    if handled < HANDLERS:
        signal.setitimer(signal.ITIMER_REAL, random.random() * 0.001 + 1e-5)

signal.signal(signal.SIGALRM, handler)
signal.setitimer(signal.ITIMER_REAL, 0.001)
number, received = 0, []
while len(received) < HANDLERS:
    number += 1
    assert gen_server.call(echo, number) == number
    if number % 20 == 0 or handled == HANDLERS:
        try:
            received.append(process.receive(int, timeout=0.0002))
        except ReceiveTimeout:
            pass
assert received == list(range(1, HANDLERS + 1)), received
print("all answered", flush=True)
"""


@pytest.mark.parametrize("green", [False, True])
def test_a_signal_handler_leaves_the_interrupted_call_as_it_was(green):
    program = PROGRAM.replace("GREEN", str(green)).replace("HANDLERS", str(HANDLERS))
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60
    )
    assert done.stdout == "all answered\n", done.stderr[-3000:]


DESTRUCTOR = """
from otpy import GenServer, Ok, Reply, Stop, gen_server, process
class Echo(GenServer, green=True):
    def init(self, arg):
        return Ok(arg)
    def handle_call(self, request, from_, state):
        return Reply(request)
    def handle_cast(self, request, state):
        return None

class Resource:
    def __del__(self):
        gen_server.cast(echo, "closed")
        gen_server.call(echo, "closed")      # cannot be waited for: it runs between two dispatches

echo = gen_server.start(Echo, 0)
held = gen_server.start(Echo, Resource())
gen_server.stop(held)
print(gen_server.call(echo, "still there"), flush=True)
process.sleep(0)
kept = Resource()      # its destructor runs when the interpreter ends
"""


def test_a_destructor_that_makes_a_call_holds_up_nobody():
    done = subprocess.run(
        [sys.executable, "-c", DESTRUCTOR], capture_output=True, text=True, timeout=30
    )
    assert (done.returncode, done.stdout) == (0, "still there\n"), done.stderr[-3000:]


class Interrupting(GenServer):
    """Interrupts the thread of its caller, and answers when it is told to."""

    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        begun, done = state
        while not begun.wait(0.05):  # a signal just before a wait does not interrupt that
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        return Reply(done.wait(60))


@contextmanager
def interrupting(done, home):
    """Yield a function that makes a call, which a signal handler interrupts to do its work.

    The server runs on the node ``home``, and answers once ``done`` is set.
    """
    begun = threading.Event()
    with home.attached():
        server = gen_server.start(Interrupting, (begun, done))
    before = signal.getsignal(signal.SIGUSR1)

    def call(work):
        def handler(*_):
            if not begun.is_set():
                begun.set()
                work(server)
                done.set()

        signal.signal(signal.SIGUSR1, handler)
        return gen_server.call(server, "interrupt", timeout=60)

    try:
        yield call
    finally:
        begun.set()
        done.set()
        with home.attached():
            gen_server.stop(server)
        signal.signal(signal.SIGUSR1, before)


@pytest.fixture
def interrupted(node, done):
    with interrupting(done, node) as call:
        yield call


@pytest.fixture
def far(cluster):
    """Make the test a process of one node, and return a second node."""
    near, other = cluster.start("ab").nodes.values()
    with near.attached():
        yield other


def test_a_signal_handler_may_wait_for_a_future(interrupted):
    echo, answers = gen_server.start_link(Echo, None), []
    assert interrupted(lambda _: answers.append(actor_ref(echo).ask("quick")))
    assert answers == ["quick"]


def test_a_signal_handler_may_ping_a_node(far, done):
    answers = []
    with interrupting(done, far) as interrupted:
        assert interrupted(lambda _: answers.append(nodes.ping(far.name)))
    assert answers == ["pong"]


def test_a_signal_handler_may_watch_a_durable_server(interrupted):
    carts, counts = horde.dynamic_supervisor.start_link(name="carts"), []
    watch = horde.watch("carts", (Meter, "ann"), Meter.count(), timeout=60)
    assert interrupted(lambda _: counts.append(next(watch)))
    assert counts == [0]
    gen_server.stop(carts)


def test_an_interrupted_call_fails_if_its_node_is_lost_while_the_handler_calls(far, done):
    near = nodes.self_()

    class Disconnecting(GenServer):
        def handle_call(self, request, from_, state):
            nodes.disconnect(near)
            return NoReply()

    def work(_):
        with pytest.raises(CallExit, match="nodedown"):
            gen_server.call(disconnecting, "now", 60)

    with far.attached():
        disconnecting = gen_server.start(Disconnecting, None)
    with interrupting(done, far) as interrupted, pytest.raises(CallExit) as failed:
        interrupted(work)
    assert failed.value.reason == ("nodedown", far.name)


def test_an_interrupted_call_keeps_its_answer_if_its_node_is_lost_afterwards(far, done):
    class Disconnecting(GenServer):
        def handle_call(self, server, from_, state):
            done.set()
            sys_.resume(server, 60)  # it has answered the call by then
            nodes.monitor(far.name, True)
            nodes.disconnect(far.name)
            process.receive(NodeDown, timeout=60)
            return Reply(None)

    disconnecting = gen_server.start(Disconnecting, None)
    with interrupting(done, far) as interrupted:
        assert interrupted(lambda server: gen_server.call(disconnecting, server, 60))


def test_a_call_is_answered_while_a_signal_handler_waits_for_a_busy_node(
    interrupted, node, done, monkeypatch
):
    busy, sent = node.connections.busy, []

    class Router:
        def when_free(self, who, tell):
            def free():
                with node.attached():
                    done.set()
                    sys_.get_state(server)  # it has answered the call by then
                busy.clear()
                tell()

            threading.Thread(target=free).start()

        def stream_from_thread(self, sender, dest, cast, body):
            sent.append(body)

    def work(pid):
        nonlocal server
        server = pid
        process.send(At("shop", "far@127.0.0.1"), "late")

    server = None
    busy["far@127.0.0.1"] = None
    monkeypatch.setattr(node, "router", Router())
    assert interrupted(work)
    assert sent == ["late"]


@pytest.mark.parametrize("line", range(7))
@pytest.mark.parametrize("use", ["call", "sys", "start"])
def test_a_signal_handler_may_wait_while_another_thread_stores_the_answer(node, use, line):
    """Without the GIL, a handler can begin between any two lines of ``take_reply``."""
    me, echo = current(), gen_server.start_link(Echo, None)
    lines, halted, go = itertools.count(), threading.Event(), threading.Event()

    def halt(frame, event, _):
        if event == "line" and frame.f_code.co_name == "take_reply" and next(lines) == line:
            halted.set()
            go.wait(60)
        return halt

    def resume(frame, event, _):
        if frame.f_code.co_name in ("__enter__", "launch", "park"):  # these need the lock
            go.set()

    def answer():
        sys.settrace(halt)
        me.submit_reply(me.call_tag, True, "of the program")

    me.call_tag = next(node.numbers)
    thread = threading.Thread(target=answer)
    thread.start()
    assert halted.wait(60)
    sys.setprofile(resume)
    try:
        if use == "call":
            assert gen_server.call(echo, "of the handler", 60) == "of the handler"
        elif use == "sys":
            assert sys_.get_status(echo, 60)["pid"] == echo
        else:
            gen_server.stop(gen_server.start(Echo, None))
    finally:
        sys.setprofile(None)
    thread.join()
    reply, me.reply = me.reply, None
    assert reply == (True, "of the program")


def test_an_answer_is_kept_while_two_signal_handlers_wait(node):
    me = current()
    me.reply = first = (True, "of the program")
    with Interrupted(me):
        me.reply = second = (True, "of the first handler")
        with Interrupted(me):
            assert me.reply is None
        assert me.reply == second
    assert me.reply == first
    me.reply = None
