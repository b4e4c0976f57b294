"""A program that repeats one action, and raises ``KeyboardInterrupt`` a step later each time.

Python runs signal handlers at the beginning of a function, after a call into C, and during a wait.
A profile function is called at the same places, and its exception has the same effect. This is a
program of its own, because a failure can leave a lock of ``threading`` held.
"""

import contextlib
import faulthandler
import itertools
import os
import sys
from functools import partial
from queue import SimpleQueue

from otpy import (
    CallExit,
    Down,
    GenServer,
    Node,
    Ok,
    Reply,
    aio,
    dynamic_supervisor,
    gen_server,
    process,
    supervisor,
    task,
)
from otpy._runtime._current import current
from otpy.testing import eventually

PATIENCE = 30.0


class OnThread(GenServer, restart="temporary"):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        return Reply(request)


class Green(OnThread, green=True):
    pass


class Async(OnThread):
    async def handle_call(self, request, from_, state):
        return Reply(request)


def receive():
    process.receive()


async def receive_async():
    await aio.receive()


SERVERS = {"thread": OnThread, "green": Green, "async": Async}
SPAWNS = {"spawn": process.spawn_link, "spawn_request": process.spawn_request, "task": task.async_}


def action_of(way, kind):
    """Return the function to interrupt, after starting the processes that it needs."""
    if way in SPAWNS:
        body = receive_async if kind == "async" else receive
        return partial(SPAWNS[way], body, green=kind == "green")
    if way == "supervisor":
        return partial(supervisor.start_link, [], name="new")
    server = SERVERS[kind]
    if way == "start_child":
        return partial(dynamic_supervisor.start_child, dynamic_supervisor.start_link(), (server, 0))
    if way == "call":
        return partial(gen_server.call, gen_server.start(server, 0), "hello", PATIENCE)
    return partial(getattr(gen_server, way), server, 0, name="new")


def may_handle_signals(event, function):
    if event == "c_return":
        return function.__name__ != "__enter__" or sys.version_info[:2] == (3, 14)
    if event == "c_call":
        owner = function.__self__
        if function.__name__ in ("acquire", "__enter__"):
            return not (hasattr(owner, "_is_owned") and owner._is_owned())
        return isinstance(owner, SimpleQueue) and function.__name__ == "get"
    return event == "call"


def interrupt(action, step):
    """Interrupt ``action`` at a step; return False if it has fewer steps."""
    steps = itertools.count()

    def profile(frame, event, function):
        if may_handle_signals(event, function) and next(steps) == step:
            print(step, event, function, frame, file=sys.stderr)  # to explain a failure
            raise KeyboardInterrupt

    with contextlib.suppress(KeyboardInterrupt):
        sys.setprofile(profile)
        action()
        sys.setprofile(None)
    return next(steps) > step


def stop_new_processes(node, old):
    """Ask each new process to end, which it can do only if it runs."""
    for proc in list(node.procs.values()):
        if proc.pid in old:
            continue
        ref = process.monitor(proc.pid)
        if proc.server is None:
            process.send(proc.pid, "end")
        else:
            with contextlib.suppress(CallExit):  # the interrupted start may have killed it
                gen_server.stop(proc.pid, "normal", PATIENCE)
        process.receive(Down, where=lambda down, ref=ref: down.ref == ref, timeout=PATIENCE)


def main(way, kind):
    faulthandler.dump_traceback_later(90, exit=True)
    node = Node().start()
    with node.attached():
        action = action_of(way, kind)
        old = set(node.procs)
        servers = [proc for proc in node.procs.values() if proc.server]  # the action must wake them
        for step in itertools.count():
            action()  # whatever the previous interruption has left, this must work
            stop_new_processes(node, old)
            eventually(lambda: all(proc.waiting for proc in servers), PATIENCE)
            if not interrupt(action, step):
                break
            assert way in ("call", "start_child") or not current().is_calling
            stop_new_processes(node, old)
        print(step, flush=True)
        os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
