"""The runs of saved tasks on one node. ``room.py`` limits their number.

A run is not linked to its key's process. So it survives a crash or a restart of that process, and
the next process on this node takes its outcome.
"""

from collections import Counter
from dataclasses import dataclass, field
from math import inf
from typing import Protocol

from otpy import process
from otpy._inspection.answers import Subjects, TaskLoad
from otpy._runtime.node import Node
from otpy._runtime.problems import duration_text
from otpy.horde._children.reports import LOG
from otpy.horde._storage._machines.books import Sender, Task
from otpy.horde._tasks._machines.pool import Name, Need
from otpy.horde._tasks._machines.schedule import Blocked, Ended, Failed, Outcome
from otpy.horde._tasks.attempts import attempt, error_text
from otpy.horde._tasks.room import Room
from otpy.horde._tasks.telling import tell
from otpy.horde._tasks.traces import is_link, saved_trace, span_of
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

OVERDUE = 60.0  # seconds for which a task may wait for a concurrency limit without a warning
WARNING_INTERVAL = 600.0  # seconds between two warnings about overdue tasks of one function
# After a key's process has ended, an attempt of its task is kept for this many seconds, so that the
# key's next process can adopt the attempt.
UNCLAIMED_TICKS = 30
TOO_MANY_ORPHANS = (
    "too many killed attempts of its function still block their threads; give its blocking calls "
    "a timeout"
)


class Owner(Protocol):
    """The task manager of a key's process. The manager is notified when an attempt ends."""

    @property
    def is_alive(self) -> bool: ...
    def notify(self) -> None: ...


@dataclass(slots=True, eq=False)
class Run:
    """One attempt to call a task's function, or to send saved requests to one receiver."""

    tasks: list[Task]
    owner: Owner
    need: Need
    began: float
    delay: float  # how many seconds late the attempt began
    pids: list[Pid] = field(default_factory=list[Pid])  # empty until the attempt is started
    outcomes: list[Outcome] | None = None
    # The ids of saved requests that the receiver has certainly not handled in this attempt.
    unhandled: set[str] = field(default_factory=set[str])
    new_trace: str | None = None  # the header of the trace that a delayed task has begun
    unclaimed_ticks: int = 0
    is_interrupted: bool = False  # see ``TaskRunner.interrupt``


class TaskRunner:
    """Runs a horde's saved tasks on this node. Any process of the node may call the methods."""

    def __init__(self, node: Node, server: Pid, horde: str, max_functions: int) -> None:
        self.node = node
        self.server = server
        self.horde = horde
        self.max_functions = max_functions
        self.room = Room(node, max_functions)
        self.lock = self.room.lock
        self.orphans = self.room.shared.orphans
        # The attempts, by the id of their first task, until the key has saved their outcomes.
        self.runs: dict[str, Run] = {}
        self.subjects = node.own(Subjects)
        self.is_stopping = False
        self.warned_at: dict[Name, float] = {}

    def open(self) -> None:
        """Join the node's limits and metrics, until the horde's server ends."""
        self.room.open()
        self.subjects.task_loads[self.server] = self.load
        self.node.make("green", self._end_with_server).start()

    def begin_stop(self) -> None:
        """Let no further task function begin, because the horde is about to stop."""
        self.is_stopping = True
        self.room.close()

    def running_functions(self) -> list[Run]:
        """Return the attempts of task functions whose outcomes are not saved yet."""
        return [run for run in self.runs.copy().values() if run.tasks[0].receiver is None]

    def reserve(self, run: Run) -> bool:
        """Register an attempt, or return False at a limit. Call this inside ``Room.turn_of``."""
        has_room = self.room.take(run.need, len(run.tasks))
        if has_room:
            self.runs[run.tasks[0].id] = run
        return has_room

    def start(self, run: Run, sender: Sender, key: str) -> None:
        """Start a ``Run`` once the key has saved the attempt. ``key`` names the key in the log."""
        proc = self.node.make("green", self._run, (run, sender, key))
        run.pids.append(proc.pid)
        proc.start()

    def _run(self, run: Run, sender: Sender, key: str) -> None:
        if run.is_interrupted:  # a stop came while the key was saving the attempt
            return
        first = run.tasks[0]
        outcomes: list[Outcome] = []
        try:
            if first.receiver is not None:
                outcomes.extend(tell(run.tasks, sender, run.began, run.unhandled))
            elif self._count_orphans(run.need.name) >= self.max_functions:
                outcomes.append(Blocked(TOO_MANY_ORPHANS))
            else:
                outcomes.append(self._attempt(run, key))
        except Exception as error:  # noqa: BLE001 - a policy has raised, or no thread is available
            LOG.error(
                "the task %s of %s cannot be attempted now, and will be tried again later",
                first.name,
                key,
                exc_info=error,
            )
            outcomes.append(Blocked(error_text(error)))
        self._ended(run, outcomes)

    def _count_orphans(self, function: Name) -> int:
        return sum(name == function for name, _ in self.orphans.copy().values())

    def has_orphan(self, task_id: str) -> bool:
        """Return whether a killed attempt of a task still blocks its thread on this node."""
        return any(id_ == task_id for _, id_ in self.orphans.copy().values())

    def _attempt(self, run: Run, key: str) -> Outcome:
        (task,) = run.tasks
        labels = self.horde, str(run.need.name)
        began = self.node.clock.now()
        self.subjects.note_task("late", labels, run.delay)
        with span_of(task.name, task.trace):
            run.new_trace = saved_trace(is_delayed=False) if is_link(task.trace) else None
            outcome = attempt(task, key, run.pids.append)
        self.subjects.note_task(_word_for(outcome), labels, self.node.clock.now() - began)
        return outcome

    def _ended(self, run: Run, outcomes: list[Outcome]) -> None:
        """Record a run's outcomes, free its place, and notify its key."""
        orphans = {
            pid: (run.need.name, run.tasks[0].id) for pid in run.pids if pid in self.node.orphans
        }
        with self.lock:
            if run.outcomes is not None:
                return
            run.outcomes = outcomes
            self.orphans.update(orphans)
        self.room.free(run.need.name, 1, len(run.tasks) - len(orphans))
        run.owner.notify()

    def adopt(self, id_: str, owner: Owner) -> Run | None:
        """Give ``owner`` the attempt that the key's earlier process began; return it, or None."""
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
        with self.lock:
            if self.runs.get(run.tasks[0].id) is run:
                del self.runs[run.tasks[0].id]
        if run.outcomes is None:
            self._kill(run)

    def interrupt(self, run: Run) -> None:
        """Kill an attempt whose key is about to stop, without giving it an outcome.

        To its key, the task is still running. So the key begins no other attempt, and takes this
        one back when it stops, as in any move.
        """
        run.is_interrupted = True
        for pid in run.pids:
            process.exit(pid, KILL)

    def _kill(self, run: Run) -> None:
        for pid in run.pids:
            process.exit(pid, KILL)
        self._ended(run, [Blocked("its attempt was killed")])

    def tick(self) -> None:
        """Clean up abandoned runs and ended threads, and warn of delays, once a second."""
        for run in [*self.runs.copy().values()]:
            if not run.owner.is_alive:
                run.unclaimed_ticks += 1
                if not run.pids or run.unclaimed_ticks > UNCLAIMED_TICKS:
                    self.drop(run)
            elif self._has_vanished(run):
                self._kill(run)
        for pid, (name, _) in self.orphans.copy().items():
            if pid not in self.node.orphans and self.orphans.pop(pid, None) is not None:
                self.room.free(name, 0, 1)
        self.room.tick()
        self._warn_of_overdue()

    def _has_vanished(self, run: Run) -> bool:
        has_ended = bool(run.pids) and run.pids[0] not in self.node.procs
        return has_ended and run.outcomes is None and not run.is_interrupted

    def _warn_of_overdue(self) -> None:
        now = self.node.clock.now()
        for (name, limit, _), since, count in self.room.backlog():
            seconds = self.node.clock.wall() - since
            if seconds < OVERDUE or now < self.warned_at.get(name, -inf) + WARNING_INTERVAL:
                continue
            self.warned_at[name] = now
            option = f"max_running_tasks={self.max_functions}"
            if self.room.shared.used[name] >= limit:
                option = f"concurrency={limit}"
            LOG.warning(
                "a task %s of the horde %s is overdue by %s, because this node has reached the "
                "limit %s. Tasks of this function that are known to wait here: %d. They are kept, "
                "and run as other tasks finish",
                name,
                self.horde,
                duration_text(seconds),
                option,
                count,
            )

    def load(self) -> dict[tuple[str, str], TaskLoad]:
        running = Counter(x.need.name for x in self.running_functions() if x.outcomes is None)
        loads = {name: TaskLoad(count, 0, 0.0) for name, count in running.items()}
        for (name, *_), since, count in self.room.backlog():
            loads[name] = TaskLoad(running[name], count, max(0.0, self.node.clock.wall() - since))
        return {(self.horde, str(name)): load for name, load in loads.items()}

    def _end_with_server(self) -> None:
        process.monitor(self.server)
        process.receive(Down)
        del self.subjects.task_loads[self.server]
        self.room.close()
        for run in [*self.runs.copy().values()]:
            self.drop(run)


def _word_for(outcome: Outcome) -> str:
    if isinstance(outcome, Ended):
        return "done" if outcome.is_success else "failed"
    if isinstance(outcome, Failed):
        return "failed" if outcome.pause is None else "retried"
    return "blocked"
