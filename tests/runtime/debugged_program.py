"""The program that ``test_debugpy.py`` debugs. It plays the cases that its arguments name.

It writes the outcome of each case and all warnings to ``outcomes.json``.
"""

import asyncio
import json
import logging
import sys
import threading
import time
from functools import partial
from logging.handlers import BufferingHandler
from pathlib import Path

import debugpy

from otpy import (
    CallTimeout,
    GenServer,
    Node,
    Ok,
    OtpyError,
    Reply,
    aio,
    gen_server,
    horde,
    process,
    supervisor,
    task,
)
from otpy._runtime._current import current
from otpy._runtime._watch import debugger
from otpy.testing import eventually

TIMEOUT = 0.6  # seconds; the test stays at each breakpoint for longer
WORK = 0.1  # seconds of work after a pause, so that the reply cannot win the race with a timeout


def pause():
    return "paused"  # breakpoint: continue


def pause_and_work():
    pause()
    process.sleep(WORK)
    return "answered"


def step_and_work():
    steps = 1  # breakpoint: step
    steps += 1
    steps += 1
    steps += 1
    process.sleep(WORK)
    return "answered"


class Doer(GenServer):
    def handle_call(self, fn, from_, state):
        return Reply(fn())


class GreenDoer(Doer, green=True):
    pass


class AsyncServer(GenServer):
    async def handle_call(self, request, from_, state):
        pause()
        await asyncio.sleep(WORK)
        return Reply("answered")


class PausedInit(Doer):
    def init(self, arg):
        return Ok(pause_and_work())


def call(cls, request=pause_and_work, **options):
    return gen_server.call(gen_server.start(cls, None), request, TIMEOUT, **options)


def from_green_process():
    return gen_server.call(gen_server.start(GreenDoer, None), partial(call, Doer), None)


def from_coroutine():
    server = gen_server.start(AsyncServer, None)
    return asyncio.run(aio.call(server, "pause", TIMEOUT, node=current().node))


def call_key(cls, fn):
    name = cls.__name__
    supervisor.start_link([horde.child_spec(name=name)])
    horde.call(name, (Doer, 0), str, None)  # the imports take a while in a debugger
    return horde.call(name, (cls, 1), fn, TIMEOUT)


def pause_in_the_caller():
    """The task is running while its owner is at the breakpoint, and so is the task's own call."""
    began, continued = threading.Event(), threading.Event()

    def work():
        began.set()
        continued.wait()
        process.sleep(WORK)
        return "answered"

    caller = task.async_(call, Doer, work)
    began.wait()
    pause()
    continued.set()
    return task.await_(caller, None)


def unanswered(before=lambda: None):
    """Make a call that gets no reply, and return after how many timeouts it has failed."""
    released, times = threading.Event(), []

    def hang():
        before()
        times.append(time.monotonic())
        released.wait()

    try:
        call(Doer, hang)
    except CallTimeout:
        return (time.monotonic() - times[0]) / TIMEOUT
    finally:
        released.set()


def long_after_a_pause():
    """Return whether a pause would still prolong a timeout, once a timeout's time has passed."""
    node = current().node
    prompts = node.own(debugger.Prompts)
    before, _ = prompts.debugpy
    pause()
    # No timeout expires meanwhile, so only the node's periodic check can notice the pause.
    eventually(lambda: prompts.debugpy[0] != before and not prompts.debugpy[0].threads, 60)
    process.sleep(TIMEOUT)
    return debugger.was_paused_within(node, TIMEOUT)


def call_from_the_console():
    server, outcomes = gen_server.start(Doer, None), []
    released = threading.Event()

    def typed():
        try:
            gen_server.call(server, lambda: released.wait(), TIMEOUT)
        except CallTimeout:
            outcomes.append("timed out")

    released.set()  # breakpoint: evaluate
    return outcomes


def without_watchdog():
    with Node(watchdog=False) as node, node.attached():
        return call(Doer)


ANSWERED = {
    "thread server": lambda: call(Doer),
    "green server": lambda: call(GreenDoer),
    "async server": lambda: call(AsyncServer, "pause"),
    "steps in a thread server": lambda: call(Doer, step_and_work),
    "steps in a green server": lambda: call(GreenDoer, step_and_work),
    "green caller": from_green_process,
    "coroutine": from_coroutine,
    "pause in the caller": pause_in_the_caller,
    "wait": lambda: call(Doer, wait=True),
    "init": lambda: gen_server.start(PausedInit, None, timeout=TIMEOUT) and "answered",
    "key": lambda: call_key(Doer, pause_and_work),
    "init of a key": lambda: call_key(PausedInit, lambda: "answered"),
    "task": lambda: task.await_(task.async_(pause_and_work), TIMEOUT),
    "without a watchdog": without_watchdog,
}
CASES = {
    **ANSWERED,
    "no pause": lambda: [unanswered() > 0, debugger.was_paused_within(current().node, 3600)],
    "no reply after a pause": lambda: unanswered(pause),
    "long after a pause": long_after_a_pause,
    "console": call_from_the_console,
}


def play(name):
    try:
        return CASES[name]()
    except OtpyError as error:
        return repr(error)


def main(names):
    log = BufferingHandler(1000)
    logging.getLogger("otpy").addHandler(log)
    with Node(green_limit=TIMEOUT) as node, node.attached():
        if not debugpy.is_client_connected():
            print(debugpy.listen(("127.0.0.1", 0))[1], flush=True)
            debugpy.wait_for_client()
        log.flush()
        outcomes = {name: play(name) for name in names}
        warnings = [record.getMessage() for record in log.buffer]
    Path("outcomes.json").write_text(json.dumps({"cases": outcomes, "warnings": warnings}))


if __name__ == "__main__":
    main(sys.argv[1:])
