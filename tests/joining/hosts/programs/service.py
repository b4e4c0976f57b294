"""A job that must run once, and a process that tells the test what its node sees."""

import json
import os
from pathlib import Path

from otpy import GenServer, Global, Ok, Reply, node, process
from otpy._runtime._current import current

REPORTS = Path(os.environ["REPORTS"])


class Job(GenServer, name=Global("job")):
    def init(self, arg):
        print("the job starts")
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply(node.self_())


class Reporter(GenServer, every=0.25):
    """It also ends the node's connections, when the test creates the file ``disconnect``."""

    def handle_tick(self, state):
        order = REPORTS / "disconnect"
        if order.exists():
            order.unlink()
            for peer in node.list_():
                node.disconnect(peer)
        problems = {one["kind"]: one["text"] for one in current().node.problems.current()}
        report = {"name": node.self_(), "sees": node.list_(), "problems": problems}
        draft = REPORTS / f"{os.getpid()}.draft"
        draft.write_text(json.dumps(report))
        draft.replace(draft.with_suffix(".json"))


class Draining(GenServer, shutdown=3600):
    """Its stop lasts until the test lets the program proceed."""

    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)

    def terminate(self, reason, state):
        current().node.drain()
        input("the node drains\n")


children = [Job, Reporter]
draining = [Job, Draining, Reporter]
