"""The deadline of a program's stop, and the list of what the stop has cut short or not saved.

The code that hosts a supervision tree sets the deadline when the stop begins. Servers with work to
save derive their timeouts from the deadline. They must give up early enough to record and report
their unfinished work, so the last part of the time is kept as a *reserve*. No step may use all of
the remaining reserve, so that the next child has some time, however many have hung before it.

If a process has an earlier limit of its own, that limit is the deadline for it and its children.
"""

import logging
from collections.abc import Iterable
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from otpy.runtime._ending.requests import StopTime, note_stop_request
from otpy.runtime.logger import Logger
from otpy.runtime.process_state import Process, behaviour_of
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy.runtime.node import Node

RESERVE_SHARE = 0.25  # the share of the time for a stop
LONGEST_RESERVE = 2.0  # seconds
# The part of the remaining reserve that a step may use.
WORK: Final = 0.25  # finishing a job, a request or events
SAVING: Final = 0.5  # saving a state
RECORDING: Final = 0.75  # telling a ledger or other nodes the outcome
ALL: Final = 1.0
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


def end_of_work(time: StopTime) -> float:
    """Return when work must end that has been running since before the reserve of a stop."""
    return time.until - (1 - WORK) * _reserve_of(time.until - time.began)


class Deadline:
    """The deadline of one node. Until a stop begins, every step has infinite time."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self._limit = NO_LIMIT
        self._earlier: dict[Pid, Limit] = {}
        self._needing_reserve: list[Process] = []
        self.kept_by: set[Pid] = set()  # processes that are stopping, and limit all their waits
        # Whether a stopping horde waits for its running tasks. The cleanup after a test turns this
        # off.
        self.waits_for_tasks = True
        self.losses: list[str] = []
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

    def is_reserve_needed(self) -> bool:
        """Return whether a process that needs the reserve has yet to stop."""
        return any(proc.alive for proc in self._needing_reserve)

    def report_loss(
        self, log: Logger, text: str, level: int = logging.ERROR, killed: Pid | None = None
    ) -> None:
        """Log that something was cut short or not saved. If the node stops, tell its host, too.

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
