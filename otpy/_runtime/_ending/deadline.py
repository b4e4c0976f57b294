"""The timing of a graceful stop, and the list of what the stop has cut short or not saved.

The code that hosts a supervision tree sets the deadline when the stop begins. Under ``otpy run``,
the 8 seconds are divided like this:

| until | who may use the time |
|---|---|
| 4.5 s | saved tasks and waits without a timeout; as little as 2 s if others need the time |
| 6.5 s | any other work, such as a job, a request or the casts in a mailbox |
| 7 s | saving a state |
| 7.5 s | telling a ledger or other nodes the outcome |

Servers with work to save must give up early enough to record and report their unfinished work, so
the last part of the time is kept as a *reserve*. No step may use all of the remaining reserve, so
that the next child has some time, however many have hung before it.

If a process has an earlier limit of its own, that limit is the deadline for it and its children.
A server's own limit has a reserve too, which is for its ``terminate``.
"""

import logging
from collections.abc import Container, Generator, Iterable, Iterator
from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from otpy._runtime._ending.lost_casts import LostCasts
from otpy._runtime.logger import Logger
from otpy._runtime.process_state import Process, behaviour_of
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy._runtime.node import Node

RESERVE_SHARE = 0.25  # the share of the time for a stop
LONGEST_RESERVE = 2.0  # seconds
# The part of the remaining reserve that a step may use.
WORK: Final = 0.25  # finishing a job, a request or events
SAVING: Final = 0.5  # saving a state
RECORDING: Final = 0.75  # telling a ledger or other nodes the outcome
ALL: Final = 1.0
# Saved tasks and calls without a timeout get the time for work, less what must follow them.
KEYS_TIME = 2.0  # seconds that are kept at least, for the last casts and saves of keys
LEAST_TASK_SHARE = 0.25  # the share of a stop's time that tasks get in any case
TASK_TIME = 2.0  # seconds that saved tasks get if the stop has no deadline
HORDE_SHARE = 0.5  # the share of the remaining time that a horde may spend on one kind of work
LAST_CASTS_TIME = 1.0  # seconds for which a stopping horde waits for the casts to its keys
LEAST_CALL_TIME = 0.5  # seconds that a call without a timeout gets, however late it begins
CALL_TIME = 5.0  # seconds that such a call gets if neither the stop nor the child has a limit
KEPT_LOSSES = 10  # texts that the host gets; the log has all
# How a message names the option that has set a limit, unless a host has set it.
CHILD_SETTING = "shutdown= in the child spec"
OTHER_SETTING = f"the timeout of the call that stops the tree, or {CHILD_SETTING}"


class Limit(NamedTuple):
    """A deadline for a stop.

    ``until`` is the deadline, and ``began`` is the time at which it was set, both on the node's
    clock. The last ``reserve`` seconds are kept for recording unfinished work. ``setting``
    names the option with which the user can raise the limit.
    """

    until: float
    reserve: float
    began: float
    setting: str


NO_LIMIT = Limit(inf, 0.0, inf, OTHER_SETTING)


def _reserve_of(seconds: float) -> float:
    return min(LONGEST_RESERVE, RESERVE_SHARE * seconds)


class StopTime(NamedTuple):
    """The time at which a stop began and the time by which it must end, on the node's clock."""

    began: float
    until: float

    def end_of(self, step: float) -> float:
        """Return when a step must end that has been running since before the reserve."""
        return self.until - (1 - step) * _reserve_of(self.until - self.began)

    def end_of_tasks(self, cleanup_time: float) -> float:
        """Return the limit that saved tasks and calls without a timeout share."""
        least = self.began + LEAST_TASK_SHARE * (self.until - self.began)
        if least == inf:
            return inf
        return max(least, self.end_of(WORK) - max(cleanup_time, KEYS_TIME))


class TreeTime(NamedTuple):
    """The limits of a stop that has begun above a process, whose own turn may come later."""

    limits: list[StopTime]  # those of the program, and of the supervisors that are stopping
    is_restart: bool  # True if a supervisor stops the process because a sibling has crashed

    @property
    def began(self) -> float:
        return min(limit.began for limit in self.limits)

    @property
    def until(self) -> float:
        return min(limit.until for limit in self.limits)

    @property
    def work_ends(self) -> float:
        """The time after which no task may run, whatever it asks for."""
        return min(limit.end_of(WORK) for limit in self.limits)

    def end_of_tasks(self, cleanup_time: float) -> float:
        """Return when saved tasks must end, so that ``cleanup_time`` is left for other servers."""
        end = min(limit.end_of_tasks(cleanup_time) for limit in self.limits)
        return min(end, self.began + TASK_TIME) if self.is_restart or end == inf else end

    def end_of_late_task(self, began: float) -> float:
        """Return how long a task may run in any case, even if it has begun during the stop."""
        return max(began, self.began) + self.end_of_tasks(inf) - self.began


class ChildTime(NamedTuple):
    """The limits of a child that has been asked to stop, on the node's clock."""

    began: float
    terminate_by: float  # when the callbacks must end if ``terminate`` follows them
    end_by: float  # when they must end otherwise
    until: float  # when the child is killed
    stop: StopTime | None  # the deadline of the stop that the child is part of
    drains: bool  # False in a restart after a crash, and in the cleanup after a test

    def end_of_call(self, seen: float, has_terminate: bool, cleanup_time: float) -> float:
        own = self.terminate_by if has_terminate else self.end_by
        limit = min(own, seen + own - self.began)  # it may have waited while siblings stopped
        if self.stop is not None and seen <= (shared := self.stop.end_of_tasks(cleanup_time)):
            limit = min(limit, shared)
        return min(self.end_by, max(limit, seen + LEAST_CALL_TIME))


class NotesStop:
    """A base class for supervisors, which record when they were first asked to stop.

    Unlike the deadline, this record enforces no limit. The processes further down the tree read it
    to decide how long they can go on working.
    """

    stop_request: StopTime | None = None


def note_stop_request(proc: Process | None, seconds: float | None) -> None:
    module = behaviour_of(proc).module
    if proc is not None and issubclass(type(module), NotesStop) and module.stop_request is None:
        now = proc.node.clock.now()
        module.stop_request = StopTime(now, inf if seconds is None else now + seconds)


def _stop_request_of(proc: Process) -> StopTime | None:
    module = behaviour_of(proc).module
    return module.stop_request if issubclass(type(module), NotesStop) else None


def _cleanup_time_of(proc: Process) -> float:
    if proc.os_process is not None and proc.os_process.stop_signal is not None:
        return inf  # a program that decides by itself when its job is done
    return behaviour_of(proc).cleanup_time


class Deadline:
    """The deadline of one node. Until a stop begins, every step has infinite time."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self._limit = NO_LIMIT
        self._earlier: dict[Pid, Limit] = {}
        self._needing_reserve: list[Process] = []
        self.kept_by: set[Pid] = set()  # processes that are stopping, and limit all their waits
        # Whether a stop waits for saved tasks, casts and calls without a timeout. The cleanup after
        # a test turns this off.
        self.waits_for_tasks = True
        self._restarting: set[Pid] = set()  # supervisors that are stopping a sibling after a crash
        self.has_begun = False  # True once the whole node is being stopped
        self.losses: list[str] = []
        self.lost_casts = LostCasts()
        self.killed: set[Pid] = set()  # processes that a loss has named
        self.killed_with_tree: set[Pid] = set()  # one loss stands for all processes of a tree

    def begin(self, seconds: float, tree: Pid | None = None, setting: str = OTHER_SETTING) -> None:
        """Set the deadline, unless an earlier one is set.

        With ``tree`` it applies only to that supervisor, because the node runs on. ``setting``
        names the option that ``seconds`` comes from.
        """
        procs = self._node.procs
        self._needing_reserve = [
            one for one in list(procs.values()) if behaviour_of(one).needs_reserve
        ]
        for pid in list(self._earlier):  # these trees have stopped before
            if pid not in procs:
                self._earlier.pop(pid, None)
                self.kept_by.discard(pid)
        if tree is None:
            self.has_begun = True
            self._limit = min(self._limit, self._after(seconds, setting))
        else:
            self._earlier[tree] = self._after(seconds, setting)

    def time_left(self) -> float:
        """Return the seconds until the deadline of the whole node."""
        return max(0.0, self._limit.until - self._node.clock.now())

    def _after(self, seconds: float, setting: str) -> Limit:
        now = self._node.clock.now()
        return Limit(now + seconds, _reserve_of(seconds), now, setting)

    def _of(self, pid: Pid) -> Limit:
        return min(self._limit, self._earlier.get(pid, NO_LIMIT))

    def applies_to(self, pid: Pid) -> bool:
        """Return whether a process is part of a stop that has a deadline."""
        return self._of(pid).until < inf

    def setting_for(self, pid: Pid) -> str:
        """Return the name of the option that gives a stopping process more time."""
        return self._of(pid).setting

    def time_of(self, pids: Iterable[Pid]) -> StopTime | None:
        """Return the deadline that was set first for the node or one of these processes, if any."""
        limits = [self._limit, *map(self._of, pids)]
        return min((StopTime(x.began, x.until) for x in limits if x.until < inf), default=None)

    def pass_on(self, parent: Pid, child: Pid, seconds: float | None = None) -> None:
        """Give a child the deadline of its parent, or an earlier one in ``seconds``."""
        note_stop_request(self._node.procs.get(child), seconds)
        if self.applies_to(parent):
            own = NO_LIMIT if seconds is None else self._after(seconds, CHILD_SETTING)
            self._earlier[child] = min(self._of(parent), own)

    def keep(self, pid: Pid) -> bool:
        """Promise that a process ends in time by itself; return whether it has a deadline."""
        applies = self.applies_to(pid)
        if applies:
            self.kept_by.add(pid)
        return applies

    def end_of(self, step: float, pid: Pid) -> float:
        """Return when a step must end that a process begins now, such as ``WORK``."""
        until, reserve, *_ = self._of(pid)
        left = max(0.0, until - self._node.clock.now())
        return until - (1 - step) * min(reserve, left)

    def time_for_child(self, stopper: Pid, seconds: float | None) -> ChildTime:
        """Return the limits of a child that ``stopper`` asks now to stop within ``seconds``."""
        now = self._node.clock.now()
        tree = self.time_for_tree(list(self.ancestry(stopper)))
        limits = [] if tree is None else [one for one in tree.limits if one.until < inf]
        stop = min(limits, key=lambda limit: limit.until, default=None)
        until = min(inf if seconds is None else now + seconds, inf if stop is None else stop.until)
        is_restart = any(proc.pid in self._restarting for proc in self.ancestry(stopper))
        work_ends = self.end_of(WORK, stopper)
        if work_ends < inf:
            until = min(until, work_ends if self.is_reserve_needed() else self._of(stopper).until)
        drains = self.waits_for_tasks and not is_restart
        own = StopTime(now, max(now, until))
        terminate_by = min(own.end_of(0.0), work_ends)
        end_by = min(own.end_of(SAVING), work_ends)
        return ChildTime(now, terminate_by, end_by, own.until, stop, drains)

    def ancestry(self, pid: Pid) -> Iterator[Process]:
        proc = self._node.procs.get(pid)
        while proc is not None:
            yield proc
            parent = behaviour_of(proc).parent
            proc = None if parent is None or parent == proc.pid else self._node.procs.get(parent)

    @contextmanager
    def restarting(self, supervisor: Pid) -> Generator[None]:
        """Mark the stops by a supervisor as part of a restart, which no backlog may delay."""
        self._restarting.add(supervisor)
        try:
            yield
        finally:
            self._restarting.discard(supervisor)

    def time_for_tree(self, ancestry: list[Process]) -> TreeTime | None:
        """Return the limits of the stop that has begun for any of these processes, if one has."""
        requests = [*map(_stop_request_of, ancestry), self.time_of(one.pid for one in ancestry)]
        limits = [limit for limit in requests if limit is not None]
        is_restart = any(one.pid in self._restarting for one in ancestry)
        return TreeTime(limits, is_restart) if limits else None

    def is_stopping(self, pid: Pid) -> bool:
        """Return whether a stop has begun for a process, or for a supervisor above it."""
        return self.time_for_tree(list(self.ancestry(pid))) is not None

    def cleanup_time(self, besides: Container[Process] = ()) -> float:
        """Return the seconds that the running servers may need when they are stopped in turn."""
        procs = list(self._node.procs.values())
        return sum(_cleanup_time_of(proc) for proc in procs if proc.alive and proc not in besides)

    def is_reserve_needed(self) -> bool:
        return any(proc.alive for proc in self._needing_reserve)

    def report_loss(
        self, log: Logger, text: str, level: int = logging.ERROR, killed: Pid | None = None
    ) -> None:
        """Log that something was cut short or not saved. If the node stops, notify its host too.

        A kill takes effect later, so the next step of the stop may find the process and kill it
        again. That is no further loss.
        """
        if killed in self.killed or killed in self.killed_with_tree:
            return
        if self._limit.until < inf:
            if len(self.losses) < KEPT_LOSSES:
                self.losses.append(text)
            if killed is not None:
                self.killed.add(killed)
        log.log(level, "%s", text)
