"""The runs of saved tasks on one node, and their limit.

A run is not linked to its key. So it survives a crash or a restart of that process, and the next
process on this node takes its outcome.
"""

import threading
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Protocol

from otpy import process
from otpy.horde._children.reports import LOG
from otpy.horde._storage._machines.books import Sender, Task
from otpy.horde._tasks._machines.schedule import Blocked, Outcome
from otpy.horde._tasks.attempts import attempt, error_text
from otpy.horde._tasks.telling import tell
from otpy.horde._tasks.traces import is_link, saved_trace, span_of
from otpy.runtime.node import Node
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

MAX_TELLING = 1_000  # runs that send requests; slow functions do not hold these up
# With a longer queue at the receiver, all attempts could time out and refill it with their repeats.
MAX_TO_ONE_KEY = 100  # requests under way at which further runs wait
UNCLAIMED_TICKS = 30  # seconds for which a run outlives the process of its key
TOO_MANY_ORPHANS = (
    "too many killed attempts of its function still block their threads; give its blocking calls "
    "a timeout"
)


class Owner(Protocol):
    """The tasks of one process of a key."""

    @property
    def is_alive(self) -> bool: ...
    def notify(self) -> None: ...


@dataclass(slots=True, eq=False)
class Run:
    """One attempt of a function, or of some requests to one key."""

    tasks: list[Task]
    owner: Owner
    began: float
    pids: list[Pid] = field(default_factory=list[Pid])  # empty until its attempt is saved
    outcomes: list[Outcome] | None = None
    unhandled: set[str] = field(default_factory=set[str])  # requests that no method has seen
    new_trace: str | None = None  # the header of the trace that a delayed task has begun
    unclaimed_ticks: int = 0


class Pool:
    """The runs of one kind that have not ended, and the keys that wait for room among them."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.runs: set[Run] = set()
        self.waiting: OrderedDict[Owner, None] = OrderedDict()

    @property
    def room(self) -> int:
        """How many more runs may begin, at most."""
        return self.size - len(self.runs)


class ReceiverPool(Pool):
    """The runs that send requests to one key. Its size counts the requests."""

    @property
    def room(self) -> int:
        return self.size - sum(len(run.tasks) for run in self.runs)


class Runner:
    """The runner of one horde. Any process of the node may call the methods."""

    def __init__(self, node: Node, server: Pid, max_functions: int) -> None:
        self.node = node
        self.server = server
        self.lock = threading.RLock()
        self.functions = Pool(max_functions)
        self.requests = Pool(MAX_TELLING)
        self.receivers: dict[bytes, Pool] = {}
        self.runs: dict[str, Run] = {}  # by the id of the first task, until the key has its outcome
        self.watches_server = False
        self.is_stopping = False
        self.orphans: dict[Pid, str] = {}  # killed attempts whose threads go on, with their names

    def begin_stop(self) -> None:
        """Let no further function begin, because the horde is about to stop."""
        self.is_stopping = True

    def running_functions(self) -> list[Run]:
        """Return the runs of functions whose outcomes are not saved yet."""
        return [run for run in self.runs.copy().values() if run.tasks[0].receiver is None]

    def _pools(self, run: Run) -> tuple[Pool, ...]:
        """Return the pools in which a run needs room. The caller has the lock."""
        receiver = run.tasks[0].receiver
        if receiver is None:
            return (self.functions,)
        if receiver not in self.receivers:
            self.receivers[receiver] = ReceiverPool(MAX_TO_ONE_KEY)
        return self.receivers[receiver], self.requests

    def reserve(self, run: Run) -> bool:
        """Make room for a run, or return False and notify its owner when there may be room."""
        with self.lock:
            if self.is_stopping and run.tasks[0].receiver is None:
                return False
            pools = self._pools(run)
            for pool in pools:
                if pool.room <= 0:
                    pool.waiting[run.owner] = None
                    return False
            for pool in pools:
                pool.runs.add(run)
            self.runs[run.tasks[0].id] = run
        return True

    def start(self, run: Run, sender: Sender, key: str) -> None:
        """Start a run whose attempt is saved. ``key`` names its key in the log."""
        proc = self.node.make("green", self._run, (run, sender, key))
        run.pids.append(proc.pid)
        proc.start()
        if not self.watches_server:
            self.watches_server = True
            self.node.make("green", self._end_with_server).start()

    def _run(self, run: Run, sender: Sender, key: str) -> None:
        first = run.tasks[0]
        outcomes: list[Outcome] = []
        try:
            if first.receiver is not None:
                outcomes.extend(tell(run.tasks, sender, run.began, run.unhandled))
            elif self._count_orphans(first.name) >= self.functions.size:
                outcomes.append(Blocked(TOO_MANY_ORPHANS))
            else:
                with span_of(first.name, first.trace):
                    run.new_trace = saved_trace(False) if is_link(first.trace) else None
                    outcomes.append(attempt(first, key, run.pids.append))
        except Exception as error:  # noqa: BLE001 - of a policy; or there is no thread
            LOG.error("the task %s of %s cannot be attempted", first.name, key, exc_info=error)
            outcomes.append(Blocked(error_text(error)))
        self._ended(run, outcomes)

    def _count_orphans(self, name: str) -> int:
        """Return how many threads a function has kept. They do not hold up other functions."""
        with self.lock:
            self.orphans = dict(x for x in self.orphans.items() if x[0] in self.node.orphans)
            return [*self.orphans.values()].count(name)

    def _ended(self, run: Run, outcomes: list[Outcome]) -> None:
        orphans = {pid: run.tasks[0].name for pid in run.pids if pid in self.node.orphans}
        with self.lock:
            self.orphans |= orphans
        run.outcomes = outcomes
        self._free(run)
        run.owner.notify()

    def _free(self, run: Run) -> None:
        with self.lock:
            pools = self._pools(run)
            for pool in pools:
                pool.runs.discard(run)
        for pool in pools:
            self._offer_room(pool)

    def _offer_room(self, pool: Pool) -> None:
        with self.lock:
            count = min(len(pool.waiting), pool.room)
            owners = list(pool.waiting.popitem(last=False)[0] for _ in range(count))
        for owner in owners:
            owner.notify()

    def adopt(self, id_: str, owner: Owner) -> Run | None:
        """Return the run that an earlier process of a key has started for a task, if any."""
        with self.lock:
            run = self.runs.get(id_)
            if run is not None and run.pids:
                run.owner = owner
                run.unclaimed_ticks = 0
                return run
        if run is not None:
            self.drop(run)
        return None

    def drop(self, run: Run) -> None:
        """Forget a run, and kill it unless it has ended."""
        with self.lock:
            if self.runs.get(run.tasks[0].id) is run:
                del self.runs[run.tasks[0].id]
        if run.outcomes is None:
            self._kill(run)

    def _kill(self, run: Run) -> None:
        for pid in run.pids:
            process.exit(pid, KILL)
        self._ended(run, [Blocked("its attempt was killed")])

    def tick(self) -> None:
        """Do what is due once a second."""
        for run in [*self.runs.copy().values()]:
            if not run.owner.is_alive:
                run.unclaimed_ticks += 1
                if not run.pids or run.unclaimed_ticks > UNCLAIMED_TICKS:
                    self.drop(run)
            elif run.pids and run.pids[0] not in self.node.procs and run.outcomes is None:
                self._kill(run)
        with self.lock:
            for receiver, pool in [*self.receivers.items()]:
                if not (pool.runs or pool.waiting):
                    del self.receivers[receiver]
            pools = [self.functions, self.requests, *self.receivers.values()]
        for pool in pools:
            self._offer_room(pool)

    def _end_with_server(self) -> None:
        process.monitor(self.server)
        process.receive(Down)
        for run in [*self.runs.copy().values()]:
            self.drop(run)
