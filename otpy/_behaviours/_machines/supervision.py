"""The state machines behind supervisors: which children to stop and start when one ends.

Rules. A machine owns the children and has no side effects: each method returns the steps that the
supervisor must do, in order. The caller passes the time.

``Restarts`` is for a supervisor with a list of children:

| strategy     | stopped, in reverse order  | started, in order             |
|--------------|----------------------------|-------------------------------|
| one_for_one  | none                       | the child                     |
| rest_for_one | the later children         | the child and the later ones  |
| one_for_all  | all other children         | all children                  |

``Dynamic`` is for a dynamic supervisor. It has the children by pid. During a restart a child keeps
its old pid there, and counts towards ``max_children``.

| event                                 | effect                                                  |
|---------------------------------------|---------------------------------------------------------|
| a child ended and must be restarted   | ``StartChild``, or ``Shutdown`` after too many restarts |
| the restart failed                    | the child is restarting; ``retry`` counts as a restart  |
| the start created no process          | forget the child                                        |
| a child ended, and is not restarted   | forget the child                                        |
| a child lost its cluster-wide name    | ``StartChild``, which does not count as a restart       |

In both machines a child with a ``backoff`` gets ``Pause`` in place of ``StartChild``, and none of
its restarts counts. The strategy stops its siblings at once. They ``Wait``, and start with it when
``resume`` is called. No restart of a sibling shortens a pause.

A singleton that fails to start at a takeover pauses, too, until a start has succeeded. Otherwise it
would use up the restarts of each node in turn. Its siblings have run without it, so they go on.
"""

from collections import deque
from itertools import dropwhile, takewhile
from typing import Any, Literal

import msgspec

from otpy.terms.backoff import Backoff
from otpy.terms.defaults import AUTO_SHUTDOWN
from otpy.terms.errors import BadFlags
from otpy.terms.patterns import guarded
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_demotion, is_shutdown
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE, is_seconds, is_whole

Strategy = Literal["one_for_one", "one_for_all", "rest_for_one"]
Restart = Literal["permanent", "transient", "temporary"]
AutoShutdown = Literal["never", "any_significant", "all_significant"]
TAKEOVER_BACKOFF = Backoff()


class Child(msgspec.Struct, eq=False):
    """A child: the part of its specification that the machine needs, and its status.

    ``pid`` is None if the child does not run. ``restarting`` is True while a restart is pending.
    """

    id: Any
    restart: Restart = "permanent"
    significant: bool = False
    pid: Pid | None = None
    restarting: bool = False
    spec: Any = None
    key: Any = None  # its key in ``children``
    # For inspection: how often it was started, when it was last, its latest ends, how many in
    # a row were crashes, and whether it has so many siblings that its start is nothing special.
    starts: int = 0
    since: float = 0.0
    ends: tuple[tuple[float, str], ...] = ()
    crashes: int = 0
    is_one_of_many: bool = False
    start_failure: str | None = None  # why its latest failed restart has failed
    backoff: Backoff | None = None
    failures: int = 0  # in a row, if it has a backoff
    paused_until: float | None = None
    tick_backoff: Backoff | None = None  # replaces ``backoff`` after two failed ticks in a row
    ended_in_tick: bool = False
    # A singleton sets these itself, because its supervisor does not see a takeover.
    is_starting: bool = False
    is_taking_over: bool = False  # stays True through failed starts
    has_problem: bool = False  # True once the child's current series of failures has been reported

    def __post_init__(self) -> None:
        self.key = guarded(self.id)

    def begins_to_lead(self, is_takeover: bool) -> None:
        """Note that a singleton begins its start, unless it has a ``backoff=`` of its own."""
        if self.backoff is None and self.spec.backoff is None:
            self.is_starting = True
            if is_takeover and not self.is_taking_over:
                self.is_taking_over = True
                self.failures = 0

    def stands_by(self) -> None:
        self.is_starting = False

    def leads(self) -> None:
        self.is_starting = False
        self.is_taking_over = False

    @property
    def is_in_takeover(self) -> bool:
        """True if its latest start is part of a takeover, and has not succeeded."""
        return self.is_starting and self.is_taking_over

    def pause(self, now: float, ran: float, draw: float) -> "Pause":
        """Begin the pause after a failure that ended a run of ``ran`` seconds."""
        backoff = self.tick_backoff or self.backoff or TAKEOVER_BACKOFF
        self.failures = backoff.count(self.failures, 0.0 if self.is_in_takeover else ran)
        self.restarting = True
        # The first failed tick has had the usual pause.
        pauses = self.failures if self.tick_backoff is None else max(1, self.failures - 1)
        self.paused_until = now + backoff.pause(pauses, draw)
        return Pause(self, self.paused_until)

    def is_due(self, now: float) -> bool:
        return self.paused_until is not None and now >= self.paused_until


class StopChild(msgspec.Struct):
    """Stop a running child; ``exited`` is not called for it."""

    child: Child


class StartChild(msgspec.Struct):
    """Start a child, then call ``started`` or ``failed``. A failure cancels the steps after it."""

    child: Child


class Pause(msgspec.Struct):
    """Call ``resume`` for the child at the time ``until``."""

    child: Child
    until: float


class Wait(msgspec.Struct):
    """Call ``waits`` for a child that starts when the pause of a sibling is over."""

    child: Child


class Shutdown(msgspec.Struct):
    """End the supervisor with "shutdown"; ``why`` is for the report."""

    why: Literal["reached_max_restart_intensity", "auto_shutdown"]


Step = StopChild | StartChild | Pause | Wait | Shutdown


class Restarts(msgspec.Struct):
    strategy: Strategy
    max_restarts: int
    max_seconds: float
    auto_shutdown: AutoShutdown = AUTO_SHUTDOWN
    children: dict[Any, Child] = msgspec.field(default_factory=dict[Any, Child])
    by_pid: dict[Pid, Child] = msgspec.field(default_factory=dict[Pid, Child])
    recent: deque[float] = msgspec.field(default_factory=deque[float])

    def add(self, child: Child) -> None:
        self.children[child.key] = child

    def started(self, child: Child, pid: Pid | None) -> None:
        """Record a successful start; ``pid`` is None if the child started no process."""
        child.restarting = False
        child.pid = pid
        if pid is not None:
            self.by_pid[pid] = child
        elif child.restart == "temporary":
            self.children.pop(child.key, None)

    def stopped(self, child: Child) -> None:
        """Record that a child was stopped, by a ``StopChild`` or at a user's request."""
        self._gone(child)
        child.restarting, child.paused_until = False, None
        if child.restart == "temporary":
            self.children.pop(child.key, None)

    def failed(self, child: Child, others: list[Child]) -> None:
        """Record a failed restart; ``others`` were to start after it. Call ``retry`` next."""
        for one in (child, *others):
            one.restarting = one is child or child.is_in_takeover
            one.pid = None

    def waits(self, child: Child) -> None:
        child.restarting = True

    def exited(self, pid: Pid, reason: Any, now: float, draw: float = 0.0) -> list[Step]:
        """Handle the end of a child that the supervisor did not stop. ``draw`` is from 0 to 1."""
        child = self.by_pid.get(pid)
        if child is None:
            return []
        self._gone(child)
        if is_demotion(reason):
            # Losing a cluster-wide name is no failure: the child restarts as a standby, alone.
            return [StartChild(child)] if child.restart != "temporary" else self._leaves(child)
        if wants_restart(child.restart, reason):
            return self.retry(child, now, draw, now - child.since)
        return self._leaves(child)

    def _leaves(self, child: Child) -> list[Step]:
        if child.restart == "temporary":
            self.children.pop(child.key, None)
        if not child.significant or self.auto_shutdown == "never":
            return []
        others = [
            one
            for one in self.children.values()
            if one.significant and (one.pid is not None or one.restarting)
        ]
        if self.auto_shutdown == "any_significant" or not others:
            return [Shutdown("auto_shutdown")]
        return []

    def retry(self, child: Child, now: float, draw: float = 0.0, ran: float = 0.0) -> list[Step]:
        """Restart a child after its end or after a failed restart, and count the restart."""
        child.restarting = True
        if child.is_in_takeover:
            return [child.pause(now, ran, draw), *self._pending_starts(child)]
        pauses: list[Step] = [] if child.backoff is None else [child.pause(now, ran, draw)]
        if not pauses and not self.admit(now):
            return [Shutdown("reached_max_restart_intensity")]
        affected = [child] if self.strategy == "one_for_one" else list(self.children.values())
        if self.strategy == "rest_for_one":
            affected = list(dropwhile(lambda one: one is not child, affected))
        stops: list[Step] = [
            StopChild(one) for one in reversed(affected) if one.pid is not None and one is not child
        ]
        # As in OTP, siblings that ended normally or were stopped by a user start again too.
        again = [one for one in affected if one is child or one.restart != "temporary"]
        return stops + pauses + self._starts(again)

    def resume(self, child: Child) -> list[Step]:
        """Start the children that waited for a pause, which is over or whose child was stopped."""
        child.paused_until = None
        return self._pending_starts(child)

    def _pending_starts(self, child: Child) -> list[Step]:
        """Start the restarting children that the strategy ties to this one, where possible."""
        affected = [child] if self.strategy == "one_for_one" else self.children.values()
        return self._starts([one for one in affected if one.restarting])

    def _starts(self, children: list[Child]) -> list[Step]:
        """Start those of the children that no pause holds back."""
        children = [one for one in children if one.paused_until is None or not one.is_in_takeover]
        ready = list(takewhile(lambda one: one.paused_until is None, children))
        if self.strategy == "one_for_all" and len(ready) < len(children):
            ready = []
        return [*map(StartChild, ready), *map(Wait, children[len(ready) :])]

    def admit(self, now: float) -> bool:
        return admit(self.recent, self.max_restarts, self.max_seconds, now)

    def _gone(self, child: Child) -> None:
        if child.pid is not None:
            self.by_pid.pop(child.pid, None)
        child.pid = None

    def running(self) -> list[Child]:
        return [child for child in self.children.values() if child.pid is not None]


def admit(recent: deque[float], max_restarts: int, max_seconds: float, now: float) -> bool:
    """Add a restart to ``recent``; return False if there were too many in the period."""
    while recent and recent[0] < now - max_seconds:
        recent.popleft()
    recent.append(now)
    return len(recent) <= max_restarts


def wants_restart(restart: Restart, reason: Any) -> bool:
    return restart == "permanent" or (restart == "transient" and not is_shutdown(reason))


class Dynamic(msgspec.Struct):
    """The children of a dynamic supervisor; ``max_children`` is None for no limit."""

    max_restarts: int
    max_seconds: float
    max_children: int | None = None
    children: dict[Pid, Child] = msgspec.field(default_factory=dict[Pid, Child])
    recent: deque[float] = msgspec.field(default_factory=deque[float])

    @property
    def by_pid(self) -> dict[Pid, Child]:
        """The children, under the name that ``Restarts`` has for them."""
        return self.children

    def full(self) -> bool:
        """Return whether the limit is reached; children that are being restarted count."""
        return self.max_children is not None and len(self.children) >= self.max_children

    def started(self, child: Child, pid: Pid | None) -> None:
        """Record a successful start or restart; ``pid`` is None if it created no process."""
        self.forget(child)
        child.pid = pid
        if pid is not None:
            self.children[pid] = child

    def failed(self, child: Child) -> None:
        """Record a failed restart. Call ``retry`` next."""
        child.restarting = True

    def forget(self, child: Child) -> None:
        if child.pid is not None:
            self.children.pop(child.pid, None)
        child.restarting, child.paused_until = False, None

    def exited(self, pid: Pid, reason: Any, now: float, draw: float = 0.0) -> list[Step]:
        child = self.children.get(pid)
        if child is None or child.restarting:
            return []
        if is_demotion(reason) and child.restart != "temporary":
            return [StartChild(child)]
        if wants_restart(child.restart, reason):
            return self.retry(child, now, draw, now - child.since)
        self.forget(child)
        return []

    def resume(self, child: Child) -> list[Step]:
        child.paused_until = None
        return [StartChild(child)]

    def retry(self, child: Child, now: float, draw: float = 0.0, ran: float = 0.0) -> list[Step]:
        """Restart a child after its end or after a failed restart, and count the restart."""
        if child.backoff is not None or child.is_in_takeover:
            return [child.pause(now, ran, draw)]
        if not admit(self.recent, self.max_restarts, self.max_seconds, now):
            self.forget(child)
            return [Shutdown("reached_max_restart_intensity")]
        return [StartChild(child)]


def check_intensity(max_restarts: Any, max_seconds: Any) -> None:
    """Raise ``BadFlags`` unless these are a number of restarts and a period in seconds."""
    if not is_whole(max_restarts, 0):
        raise wrong_flag("invalid_intensity", max_restarts, "max_restarts, an int of at least 0")
    if not is_seconds(max_seconds) or max_seconds in (0, INFINITE):
        raise wrong_flag("invalid_period", max_seconds, "max_seconds, a finite number above 0")


def wrong_flag(kind: str, value: Any, expected: str) -> BadFlags:
    """Return the error for an invalid supervisor flag: OTP's ``{supervisor_data, ...}``."""
    return BadFlags(("supervisor_data", (kind, value)), f"{shown(value)}: expected {expected}")
