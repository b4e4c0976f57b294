"""Rows about Raft, beside RabbitMQ's ``ra``, which Debian's ``rabbitmq-server`` brings along.

Three members and a caller run on this machine, each in an OS process of its own. Both sides sync
their logs, and a command has 256 bytes.
"""

import os
import signal
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.devtools.benchmarks import beam
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import (
    Figure,
    Reach,
    Unit,
    figures,
    judge,
    show_floor,
    show_peer,
)
from tests.devtools.benchmarks.worker import Talker, Worker, at_once, worker

PLUGINS = "/usr/lib/rabbitmq/lib/rabbitmq_server-*/plugins/{}-*/ebin"
LIBRARIES = ("ra", "aten", "gen_batch_server", "seshat")
SCRIPT = str(Path(__file__).with_name("raft.exs"))
REST = 1.0  # seconds until a member that was stopped has caught up


class Cluster(ABC):
    """Three members and a caller."""

    names: list[str]
    leader: str

    @abstractmethod
    def find(self) -> str:
        """Return the leader, once it answers."""

    @abstractmethod
    def callers(self, callers: int, count: int) -> float:
        """Return the seconds for one command, while so many callers each send so many."""

    @abstractmethod
    def pipeline(self, window: int, count: int) -> float:
        """Return the seconds for one command, while so many are on their way."""

    @abstractmethod
    def pid(self, name: str) -> int:
        """Return the id of a member's OS process."""

    @abstractmethod
    def stopped(self, how: signal.Signals) -> float:
        """Send the leader a signal; return the seconds until the others answer a command."""

    @abstractmethod
    def replace(self, name: str) -> None:
        """Start a member that was killed again."""

    @abstractmethod
    def idle(self, count: int) -> float:
        """Return the bytes of memory that one more idle cluster takes on a node."""

    def killed(self) -> float:
        """Kill the leader; return the seconds until a command is answered."""
        leader = self.find()
        seconds = self.stopped(signal.SIGKILL)
        self.replace(leader)
        self.find()
        time.sleep(REST)
        return seconds

    def hung(self) -> float:
        """Stop the leader for a while; return the seconds until a command is answered."""
        pid = self.pid(self.find())
        seconds = self.stopped(signal.SIGSTOP)
        os.kill(pid, signal.SIGCONT)
        time.sleep(REST)
        return seconds


class Otpy(Cluster):
    """Members of ``otpy.ra``."""

    def __init__(self, stack: ExitStack, folder: str) -> None:
        self.stack, self.folder = stack, folder
        self.names = [f"r{number}@127.0.0.1" for number in range(3)]
        self.members = {name: self._member(name) for name in self.names}
        self.caller = self._started("Caller", "caller@127.0.0.1")
        at_once(partial(member.do, "start", 3) for member in self.members.values())
        self.members[self.names[0]].do("form", self.names)

    def _started(self, kind: str, name: str) -> Worker:
        places = (f"{self.folder}/nodes", f"{self.folder}/{name}")
        return self.stack.enter_context(worker(f"raft_ends:{kind}", name, *places))

    def _member(self, name: str) -> Worker:
        return self._started("Member", name)

    def find(self) -> str:
        found: str = self.caller.do("find", self.names)
        self.leader = found
        return found

    def callers(self, callers: int, count: int) -> float:
        seconds: float = self.caller.do("callers", callers, count)
        return seconds

    def pipeline(self, window: int, count: int) -> float:
        seconds: float = self.caller.do("pipeline", window, count)
        return seconds

    def pid(self, name: str) -> int:
        return self.members[name].child.pid

    def stopped(self, how: signal.Signals) -> float:
        others = [name for name in self.names if name != self.leader]
        seconds: float = self.caller.do("stopped", self.pid(self.leader), int(how), others)
        return seconds

    def replace(self, name: str) -> None:
        self.members[name].child.wait()
        self.members[name] = self._member(name)
        self.members[name].do("start", 3)

    def restarted(self, name: str) -> float:
        """Restart a member; return the seconds until it has applied what the others have."""
        self.members[name].close()
        began = time.monotonic()
        self.replace(name)
        self.members[name].do("caught_up")
        return time.monotonic() - began

    def idle(self, count: int) -> float:
        member = self.members[self.names[0]]
        before = member.do("memory")
        for number in range(count):
            member.do("form", self.names, f"idle {number}")
        grown: int = member.do("memory") - before
        return grown / count


class Ra(Cluster):
    """Members of RabbitMQ's ``ra``."""

    def __init__(self, stack: ExitStack, folder: str) -> None:
        self.folder = folder
        flags = [f"-pa {place}" for place in paths()]
        nodes = stack.enter_context(beam.nodes(4, *flags, script=SCRIPT))
        *self.names, caller = nodes
        self.members = {name: nodes[name] for name in self.names}
        self.caller: Talker = nodes[caller]
        self.caller.ask(f"connect {' '.join(self.names)}")
        for name, node in self.members.items():
            node.ask(f"connect {' '.join(self.names)}")
            node.ask(f"start {folder}/{name}")
        self.members[self.names[0]].ask(f"form bench {' '.join(self.names)}")

    def find(self) -> str:
        found: str = self.caller.ask(f"find {' '.join(self.names)}")
        self.leader = found
        return found

    def callers(self, callers: int, count: int) -> float:
        seconds: float = self.caller.ask(f"callers {self.leader} {callers} {count}")
        return seconds

    def pipeline(self, window: int, count: int) -> float:
        seconds: float = self.caller.ask(f"pipeline {self.leader} {window} {count}")
        return seconds

    def pid(self, name: str) -> int:
        pid: int = self.members[name].ask("pid")
        return pid

    def stopped(self, how: signal.Signals) -> float:
        others = " ".join(name for name in self.names if name != self.leader)
        name, pid = how.name.removeprefix("SIG"), self.pid(self.leader)
        seconds: float = self.caller.ask(f"stopped {name} {pid} {others}")
        return seconds

    def replace(self, name: str) -> None:
        old = self.members[name]
        old.child.wait()
        self.members[name] = node = Talker(old.command, old.env)
        node.ask(f"connect {' '.join(one for one in self.names if one != name)}")
        node.ask(f"start {self.folder}/{name}")
        node.ask("restart")

    def idle(self, count: int) -> float:
        member = self.members[self.names[0]]
        before = member.ask("memory")
        for number in range(count):
            member.ask(f"form idle{number} {' '.join(self.names)}")
        grown: int = member.ask("memory") - before
        return grown / count


class Floor:
    """Messages and writes without Raft: ``raft_floor.py``. It knows only one caller."""

    def __init__(self, stack: ExitStack) -> None:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="otpy-bench-"))
        ends = [stack.enter_context(worker("raft_floor:End", f"{folder}/{n}")) for n in range(4)]
        self.caller, leader, *followers = ends
        self.caller.do("begin", "caller", leader.do("port"))
        leader.do("begin", "leader", *(end.do("port") for end in (self.caller, *followers)))
        for follower in followers:
            follower.do("begin", "follower", leader.do("port"))

    def find(self) -> None:
        self.callers(1, 1)

    def callers(self, callers: int, count: int) -> float:
        seconds: float = self.caller.do("call", count)
        return seconds


def paths() -> list[str]:
    """The folders with the code of ``ra``; empty if it is not installed."""
    found = [sorted(Path("/").glob(PLUGINS.format(name)[1:])) for name in LIBRARIES]
    return [str(places[-1]) for places in found if places]


def absent(plan: Plan) -> str:
    """Why a run leaves ``ra`` out; empty if it does not."""
    return beam.absent(plan) or ("" if paths() else "rabbitmq-server is not installed")


@contextmanager
def _clusters(missing: str) -> Generator[dict[str, Any]]:
    """A new cluster of each candidate."""
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="otpy-bench-"))
        made: dict[str, Any] = {"otpy": Otpy(stack, folder)}
        if not missing:
            made["ra"] = Ra(stack, folder)
        for cluster in made.values():
            cluster.find()
        yield made


def _row(
    clusters: dict[str, Any],
    name: str,
    unit: Unit,
    rounds: int,
    reach: Reach | None,
    measure: Callable[[Any], float],
) -> list[Figure]:
    for cluster in clusters.values():
        cluster.find()
    work = {who: partial(measure, cluster) for who, cluster in clusters.items()}
    made = figures(f"raft, {name}", unit, alternate(work, rounds))
    if reach is not None:
        judge(made, "otpy", reach)
    show_peer(made, "otpy", "ra")
    return made


def _skipped(made: list[Figure], missing: str) -> list[Figure]:
    """Add the figures of ``ra`` that are missing, with the reason."""
    rows = [one for one in made if one.candidate == "otpy"]
    absent = [Figure(one.row, "ra", one.unit, skipped=missing) for one in rows if missing]
    return [*made, *absent]


def idle(plan: Plan) -> list[Figure]:
    """The memory of one more idle cluster, on new nodes, which have none left from other work."""
    missing, more = absent(plan), min(50, plan.count(500))
    with _clusters(missing) as clusters:
        same = Reach("<= ra", 1.0, "ra")
        return _skipped(_row(clusters, "idle", "B", 1, same, lambda it: it.idle(more)), missing)


def raft(plan: Plan) -> list[Figure]:
    """Commands, a leader that dies or hangs, and a restart."""
    missing = absent(plan)
    one, many, stream = plan.count(400), plan.count(100), plan.count(50_000)
    faster, same = Reach("<= 0.67 x ra", 1 / 1.5, "ra"), Reach("<= ra", 1.0, "ra")
    half, second = Reach("<= 0.5 x ra", 0.5, "ra"), Reach("<= 1 s", 1.0)
    with _clusters(missing) as clusters:
        row = partial(_row, clusters)
        with ExitStack() as stack:
            three = {**clusters, "bare ZeroMQ and SQLite": Floor(stack)}
            alone = _row(three, "1 caller", "op", plan.rounds, None, lambda it: it.callers(1, one))
        show_floor(alone, "otpy", "bare ZeroMQ and SQLite")
        found = [
            *alone,
            *row("64 callers", "op", plan.rounds, faster, lambda it: it.callers(64, many)),
            *row("5,000 sent", "op", plan.rounds, same, lambda it: it.pipeline(5000, stream)),
            *row("kill", "s", plan.rounds, half, lambda it: it.killed()),
            *row("hang", "s", plan.few, second, lambda it: it.hung()),
        ]
        otpy, size = clusters["otpy"], plan.log
        otpy.find()
        otpy.pipeline(5000, size)
        last = next(name for name in otpy.names if name != otpy.leader)
        again = {"otpy": partial(otpy.restarted, last)}
        restarts = figures(f"raft, restart, {size:,}", "s", alternate(again, 1))
        judge(restarts, "otpy", Reach("<= 3 s", 3.0))
    return [*_skipped(found, missing), *restarts]
