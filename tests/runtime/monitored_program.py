"""Turns a tool on while processes wait, and then lets them raise and catch an exception.

Arguments: the tool, and where the processes begin to wait. The outcome is in ``outcome.txt``.
"""

import cProfile
import io
import pdb
import queue
import sys
import threading
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from otpy import GenServer, Ok, election, gen_server, horde, process, supervisor, task
from otpy._runtime.tasks import run_sync
from otpy.testing import eventually

PATIENCE = 60  # seconds
IS_OPEN, IS_OVER = threading.Event(), threading.Event()


def ignore(*_):
    return ignore


def type_at_a_prompt(command, backend="monitoring"):
    """Stop at a breakpoint, call ``command`` from the prompt, and continue."""
    keyboard = io.StringIO("command()\ncontinue\n")
    debugger = pdb.Pdb(stdin=keyboard, stdout=sys.stderr, nosigint=True, backend=backend)
    debugger.use_rawinput = False
    debugger.set_trace()
    return command


class Cart(GenServer):
    def init(self, user):
        return Ok([])

    @gen_server.request
    def add(self, items):
        type_at_a_prompt(lambda: (IS_OPEN.set(), IS_OVER.wait()))


@contextmanager
def breakpoint_in_a_durable_server():
    supervisor.start_link([horde.child_spec(name="carts", store="sqlite:///shop.db")])
    adding = task.async_(lambda: horde.call("carts", (Cart, "ann"), Cart.add(), PATIENCE))
    IS_OPEN.wait()
    yield
    IS_OVER.set()
    task.await_(adding, PATIENCE)


@contextmanager
def on_all_threads(install):
    install(ignore)
    yield
    install(None)


@contextmanager
def all_events():
    events = sys.monitoring.events
    sys.monitoring.use_tool_id(2, "all events")
    sys.monitoring.set_events(2, sum(set(vars(events).values()) - {events.BRANCH}))
    yield
    sys.monitoring.free_tool_id(2)


class Stubborn(GenServer):
    def init(self, arg):
        gen_server.cast(process.self_pid(), "work")
        return Ok(None)

    def handle_cast(self, request, state):
        IS_OPEN.set()
        IS_OVER.wait()
        while True:
            pass


@contextmanager
def interruption_of_a_former_leader():
    leads = election.in_database("job", "sqlite:///shop.db")
    spec = supervisor.child_spec(Stubborn, id="job", election=leads, shutdown=0.01)
    tree = supervisor.start_link([spec])
    IS_OPEN.wait()
    stopping = task.async_(supervisor.terminate_child, tree, "job")
    eventually(lambda: sys.monitoring.get_tool(4), PATIENCE)
    yield
    IS_OVER.set()
    task.await_(stopping, PATIENCE)
    eventually(lambda: not sys.monitoring.get_tool(4), PATIENCE)


@contextmanager
def covered(core):
    import coverage

    measured = coverage.Coverage(data_file=None, branch=True)
    measured.set_option("run:core", core)
    with measured.collect():
        yield


@contextmanager
def attached_editor():
    import debugpy

    print(debugpy.listen(("127.0.0.1", 0))[1], flush=True)
    debugpy.wait_for_client()
    yield  # breakpoint: step


TOOLS = {
    "pdb": breakpoint_in_a_durable_server,
    "cProfile": cProfile.Profile,
    "settrace": lambda: on_all_threads(threading.settrace_all_threads),
    "setprofile": lambda: on_all_threads(threading.setprofile_all_threads),
    "all events": all_events,
    "interruption": interruption_of_a_former_leader,
    "coverage sysmon": lambda: covered("sysmon"),
    "coverage ctrace": lambda: covered("ctrace"),
    "debugpy": attached_editor,
}


# Each kind of process has a function of its own, because Python keeps its data with the function.


def in_a_green_process(starter):
    process.send(starter, "waiting")
    process.receive()
    try:
        raise KeyError
    except KeyError:
        return "caught"


def in_an_async_process(starter):
    process.send(starter, "waiting")
    process.receive()
    try:
        raise KeyError
    except KeyError:
        return "caught"


def start_waiter(is_green, main, outcomes):
    """Start a process, and return when it waits. Its starter shares its thread."""
    starter = process.self_pid()

    def green():
        outcomes.put(in_a_green_process(starter))

    async def coroutine():
        outcomes.put(await run_sync(in_an_async_process, starter))

    waiter = task.start(green, green=True) if is_green else task.start(coroutine)
    process.receive()
    process.send(main, waiter)


def main(tool, place):
    outcomes, waiters = queue.SimpleQueue(), []
    for is_green in (True, False):
        start = partial(start_waiter, is_green, process.self_pid(), outcomes)
        if place != "anywhere":
            start = partial(type_at_a_prompt, start, place)
        starter = task.async_(start, green=True) if is_green else task.async_(run_sync, start)
        task.await_(starter, PATIENCE)
        waiters.append(process.receive(timeout=PATIENCE))
    with TOOLS[tool]():
        for waiter in waiters:
            process.send(waiter, "go on")
        caught = [outcomes.get(timeout=PATIENCE) for _ in waiters]
    Path("outcome.txt").write_text(" ".join(caught))


if __name__ == "__main__":
    main(*sys.argv[1:])
