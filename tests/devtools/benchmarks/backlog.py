"""Rows of a busy node: a call beside a backlog, and a producer that is too fast."""

import threading
import time
from contextlib import ExitStack
from functools import partial
from typing import Any

from otpy import GenServer, Node, Reply, gen_server, self_pid
from tests.devtools.benchmarks.pairs import otpy_pair
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge

STEP = 0.001  # seconds of work for one message


class Work:
    """The messages that the busy server has handled, and when the test may call."""

    def __init__(self, backlog: int) -> None:
        self.backlog, self.handled, self.over = backlog, 0, False
        self.begun = threading.Event()


class Green(GenServer[Work], green=True):
    def handle_cast(self, request: Any, work: Work) -> Any:
        if request == "fill":
            for _ in range(work.backlog):
                gen_server.cast(self_pid(), "step")
        elif not work.over:
            until = time.monotonic() + STEP
            while time.monotonic() < until:
                pass
            work.handled += 1
            work.begun.set()

    def handle_call(self, request: Any, from_: Any, work: Work) -> Any:
        work.over = True
        return Reply(work.handled)


class Thread(Green, green=False):
    pass


class Async(Green):
    async def handle_cast(self, request: Any, work: Work) -> Any:
        Green.handle_cast(self, request, work)


def _wait(cls: type[Green], backlog: int) -> float:
    """Return the seconds of another server's work for which a request to an idle one waits."""
    work = Work(backlog)
    with Node() as node, node.attached():
        busy, idle = gen_server.start(cls, work), gen_server.start(cls, work)
        gen_server.cast(busy, "fill")
        work.begun.wait()
        before = work.handled
        handled: int = gen_server.call(idle, "handled", 60)
        return max(1, handled - before) * STEP


def beside(plan: Plan) -> list[Figure]:
    """A call to an idle server, while one of the same kind has a backlog of 1 ms messages."""
    kinds = {"otpy green": Green, "otpy async": Async, "otpy thread": Thread}
    waits = {name: partial(_wait, cls, plan.count(3_000)) for name, cls in kinds.items()}
    made = figures("beside_backlog", "s", alternate(waits, plan.rounds))
    for name in ("otpy green", "otpy async"):
        judge(made, name, Reach("<= 5 messages", 5 * STEP))
    return made


def _growth(place: str, overflow: str | None, seconds: float) -> float:
    """Return the bytes by which a fresh OS process grows while its server is overloaded."""
    with ExitStack() as stack:
        sender = otpy_pair(stack, "backlog_ends:End", "backlog_ends:Sender")
        grown: float = sender.do("overload", place, overflow, seconds)
        return grown


def overload(plan: Plan) -> list[Figure]:
    """The growth of memory in a second, beside a producer that is ten times too fast."""
    seconds = max(0.05, 2.0 * plan.share)
    candidates = {
        f"otpy {place}, {overflow or 'no limit'}": partial(_growth, place, overflow, seconds)
        for place in ("local", "remote")
        for overflow in ("wait", "refuse", "drop_oldest", None)
    }
    made = figures("overload", "B", alternate(candidates, plan.few))
    for name in candidates:
        if not name.endswith("no limit"):
            judge(made, name, Reach("flat: <= 3 MB", 3e6))
    return made
