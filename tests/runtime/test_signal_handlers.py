"""Signal handlers that use otpy while the main thread does, in programs of their own.

Python runs a handler between any two instructions of the main thread. Each program interrupts
itself some hundred times, so that the signal also comes while otpy holds one of its locks.
"""

import pytest

from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.programs import PYTHON

BEGIN = """
import faulthandler, os, random, signal, tempfile, time
from otpy import At, CallExit, GenServer, Ok, Reply, gen_server, node, process, registry
from otpy import self_pid, start_node

faulthandler.dump_traceback_later(60, exit=True)

class Echo(GenServer, green=True):
    def init(self, arg): return Ok(arg)
    def handle_call(self, request, from_, state): return Reply(request)
    def handle_cast(self, request, state): return None

folder = tempfile.mkdtemp()
here, there = (start_node(f"{n}@127.0.0.1", directory=folder, cookie="c" * 30) for n in "ab")
with there.attached():
    gen_server.start(Echo, 0, name="echo")
ECHO = At("echo", "b@127.0.0.1")
def call(): assert gen_server.call(ECHO, "hello", 20.0) == "hello"
def cast(): gen_server.cast(ECHO, "hello")
def timer(): process.cancel_timer(process.send_after(self_pid(), "late", 60))
def names():
    process.register(spawned, "taken")
    process.unregister("taken")
def entries():
    registry.register("Entries", "key", 1)
    registry.unregister("Entries", "key")
def quietly(use):
    try: use()
    except (ValueError, LookupError): pass  # the handler and the code that it interrupts meet
"""
HANDLERS = """
def handler(*_):
    global signals
    signals += 1
    quietly(USE)
    signal.setitimer(signal.ITIMER_REAL, 0.001 + random.random() * 0.003)

signals = 0
with here.attached():
    node.connect("b@127.0.0.1")
    registry.start_link(keys="unique", name="Entries")
    spawned = process.spawn(process.sleep, 1000)
    signal.signal(signal.SIGALRM, handler)
    signal.setitimer(signal.ITIMER_REAL, 0.01)
    while signals < 200:
        quietly(USE)
    signal.setitimer(signal.ITIMER_REAL, 0)
    call()
print("fine", flush=True)
os._exit(0)
"""
INTERRUPTS = """
with here.attached():
    node.connect("b@127.0.0.1")
    signal.signal(signal.SIGALRM, signal.default_int_handler)  # as Ctrl-C
    interrupts = 0
    while interrupts < 150:
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.0001 + random.random() * 0.001)
            for _ in range(100): USE()
            signal.setitimer(signal.ITIMER_REAL, 0)
        except KeyboardInterrupt:
            interrupts += 1
        signal.setitimer(signal.ITIMER_REAL, 0)
        call()
print("fine", flush=True)
os._exit(0)
"""
CTRL_C = """
import threading
with here.attached():
    node.connect("b@127.0.0.1")
    working, interrupts = threading.Event(), 0

    def interrupt():
        while True:
            working.wait()
            time.sleep(random.random() * 0.002)
            if working.is_set():
                working.clear()
                signal.raise_signal(signal.SIGINT)

    threading.Thread(target=interrupt, daemon=True).start()
    while interrupts < 150:
        try:
            working.set()
            while True: USE()
        except KeyboardInterrupt:
            interrupts += 1
        call()
print("fine", flush=True)
os._exit(0)
"""
STARTS = """
signal.signal(signal.SIGALRM, signal.default_int_handler)  # as Ctrl-C
with here.attached():
    for _ in range(400):
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.00001 + random.random() * 0.0004)
            gen_server.start(Echo, 0, name="x")
            signal.setitimer(signal.ITIMER_REAL, 0)
        except KeyboardInterrupt:
            pass
        signal.setitimer(signal.ITIMER_REAL, 0)
        time.sleep(0.0005)
        if process.whereis("x") is not None:
            try: gen_server.stop("x", "normal", 20.0)
            except CallExit as ended: assert ended.reason in ("noproc", "killed", "normal"), ended
print("fine", flush=True)
os._exit(0)
"""


def run(text):
    ended = programs.run([PYTHON, "-c", BEGIN + text], code=None, preload=NODE)
    assert ended.stdout == "fine\n", ended.stderr[-3000:]


@pytest.mark.parametrize("use", ["call", "cast", "timer", "names", "entries"])
def test_a_handler_may_do_what_the_main_thread_does(use):
    run(HANDLERS.replace("USE", use))


@pytest.mark.parametrize("use", ["call", "cast"])
def test_an_exception_of_a_handler_leaves_the_connection_usable(use):
    run(INTERRUPTS.replace("USE", use))


@pytest.mark.parametrize("use", ["call", "cast"])
def test_ctrl_c_leaves_the_connection_usable(use):
    run(CTRL_C.replace("USE", use))


def test_an_interrupted_start_leaves_no_process_that_never_answers():
    run(STARTS)
