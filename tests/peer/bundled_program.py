"""Tries each kind of child that needs a new OS process, and prints what came of it as JSON.

Its arguments may name the kinds to try.
"""

import json
import sys
from pathlib import Path

from otpy import (
    Command,
    GenServer,
    Node,
    OtpyError,
    Reply,
    gen_server,
    peer,
    pool,
    process,
    supervisor,
    task,
    task_supervisor,
)


class Echo(GenServer, isolated=True):
    def handle_call(self, request, from_, state):
        return Reply(request)


def supervised_task():
    tasks = task_supervisor.start_link()
    return task.await_(task_supervisor.async_nolink(tasks, abs, -1, isolated=True), 30)


def command():
    Command.start_link(["true"])
    return process.receive(timeout=30)


KINDS = {
    "server": lambda: gen_server.call(gen_server.start(Echo, None), "hello"),
    "child": lambda: supervisor.start_link([Echo]),
    "task": lambda: task.await_(task.async_(abs, -1, isolated=True), 30),
    "supervised task": supervised_task,
    "stream": lambda: list(task.async_stream([-1], abs, isolated=True)),
    "pool": lambda: pool.start_link(Echo, None, size=1),
    "command": command,
    "peer": peer.start,
}


def outcome(kind):
    with Node() as node, node.attached():
        process.flag(trap_exit=True)
        try:
            return repr(KINDS[kind]())
        except OtpyError as error:
            return f"{type(error).__name__}: {error}"


if __name__ == "__main__":
    runs = Path("runs")
    if runs.exists():
        runs.write_text("more than one")
        sys.exit("the program has been started again")
    runs.write_text("one")
    print(json.dumps({kind: outcome(kind) for kind in sys.argv[1:] or KINDS}, indent=1))
