"""Lasting problems of a node: something that keeps failing, or that stands still.

A part of otpy states the present cause with ``Problem.report`` as often as it likes, and calls
``Problem.clear`` when it works again. The node decides what is logged:

- the first report at once;
- the present cause after ``REPEATS.first`` seconds, and then at intervals that double;
- a cause that differs in more than its numbers within a second, but only ``MAX_CAUSES`` different
  ones between two repeats;
- the recovery.

A node checks its problems every second while it has any. A simulated node arms no timer for that,
because its simulation would never go quiet. The simulator calls ``check`` as its time passes.
"""

import logging
import re
from collections import Counter
from typing import TYPE_CHECKING, Any

import msgspec

from otpy._runtime._current import current_or_none
from otpy._runtime.logger import Logger
from otpy._system.thread_locks import RLock
from otpy.terms._doubling import Doubling
from otpy.terms.pid import Pid
from otpy.terms.plain import sendable
from otpy.terms.secrets import redacted
from otpy.terms.texts import room_for

if TYPE_CHECKING:
    from otpy._runtime.node import Node

CHECK_INTERVAL = 1.0  # seconds between two checks of a node that has problems
REPEATS = Doubling(10.0, 3600.0)  # seconds until a problem is logged again
MAX_CAUSES = 5  # different causes of a problem that are logged between two repeats
MAX_REPEATS = 10  # repeats of one kind that a check logs; it counts the others in one line
MAX_TEXT = 2_000  # characters of a cause
NUMBER = re.compile(r"0x[0-9a-fA-F]+|\d+(\.\d+)?")


def duration_text(seconds: float) -> str:
    for unit, length in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} s"


class _Open(msgspec.Struct, eq=False):
    """A problem that has not ended. Times are those of the node's monotonic clock."""

    problem: "Problem"  # the object that reported it last
    text: str
    level: int
    since: float
    due: float  # the time of the next repeat, or of the first line while it is not ``shown``
    shown: bool = False
    logged_at: float = 0.0
    interval: float = REPEATS.first
    causes: set[tuple[int, str]] = set()  # logged lately

    @property
    def cause(self) -> tuple[int, str]:
        """The present cause, without the numbers that change from one report to the next."""
        return self.level, NUMBER.sub("", self.text)


class Problem:
    """Something that may keep failing. It costs nothing until it is reported.

    ``kind`` is a constant such as ``"cron_ledger"``, and ``subject`` the name of what fails. Both
    are labels of a metric. Objects with the same two stand for the same problem of a node, so a
    restarted process can clear what its predecessor has reported.

    The problem ends with the process ``owner``, by default the one that creates this object. With
    ``outlives=True`` it lasts until it is cleared. All methods may be called on any thread.
    """

    __slots__ = ("key", "log", "node", "owner")

    def __init__(
        self,
        node: "Node",
        log: Logger,
        kind: str,
        subject: str,
        *,
        owner: Pid | None = None,
        outlives: bool = False,
    ) -> None:
        if owner is None and (me := current_or_none()) is not None and me.node is node:
            owner = me.pid
        self.node = node
        self.log = log
        self.key = (kind, sendable(subject))
        self.owner = None if outlives else owner

    def report(
        self,
        text: str,
        level: int = logging.WARNING,
        *,
        after: float = 0.0,
        exc_info: BaseException | None = None,
    ) -> None:
        """State the present cause, in a sentence that names the subject.

        The problem is neither logged nor shown before it has lasted ``after`` seconds. If this call
        logs it, the record has the traceback of ``exc_info``.
        """
        text = redacted(text)[: room_for(text, MAX_TEXT)]
        self.node.problems.report(self, sendable(text), level, after, exc_info)

    def clear(self, text: str | None = None) -> None:
        if self.key in self.node.problems.open:
            self.node.problems.clear(self, text)

    @property
    def is_open(self) -> bool:
        return self.key in self.node.problems.open

    @property
    def is_abandoned(self) -> bool:
        return self.owner is not None and self.owner not in self.node.procs


class Problems:
    def __init__(self, node: "Node") -> None:
        self._node = node
        self._lock = RLock()  # a destructor may report a problem, too
        self._armed = False
        self._checked_at = 0.0
        self.open: dict[tuple[str, str], _Open] = {}

    def current(self) -> list[dict[str, Any]]:
        now = self._node.clock.now()
        return [
            _data(one, now)
            for one in list(self.open.values())
            if one.shown and not one.problem.is_abandoned
        ]

    def report(
        self, problem: Problem, text: str, level: int, after: float, error: BaseException | None
    ) -> None:
        """Record the present cause of a problem, and log it if it is new."""
        if problem.is_abandoned:
            return  # a thread of the dead process must not replace what its successor reports
        now = self._node.clock.now()
        with self._lock:
            one = self.open.get(problem.key)
            if one is None:
                one = self.open[problem.key] = _Open(problem, text, level, now, now + after)
            one.problem, one.text, one.level = problem, text, level
            if not one.shown:
                one.due = min(one.due, one.since + after)
            step = self._step(one, now)
        self._arm(now)
        if step is not None:
            self._announce(one, step, now, error)

    def clear(self, problem: Problem, text: str | None) -> None:
        with self._lock:
            one = self.open.pop(problem.key, None)
        if one is not None and one.shown:
            self._ended(
                one, "resolved", text or "The problem {} of {} is resolved".format(*problem.key)
            )

    def check(self) -> None:
        """Log what is due, and end the problems whose processes have ended."""
        now = self._node.clock.now()
        if now - self._checked_at < CHECK_INTERVAL / 2:
            return
        self._checked_at = now
        with self._lock:
            abandoned = list(one for one in list(self.open.values()) if one.problem.is_abandoned)
            for one in abandoned:
                self.open.pop(one.problem.key, None)
            steps = list((one, self._step(one, now)) for one in list(self.open.values()))
        for one in abandoned:
            if one.shown:
                text = "The problem {} of {} has ended with its process".format(*one.problem.key)
                self._ended(one, "process_ended", text)
        repeats = Counter[str]()
        unlogged: dict[str, _Open] = {}
        for one, step in steps:
            kind = one.problem.key[0]
            repeats[kind] += step == "repeated"
            if step == "repeated" and repeats[kind] > MAX_REPEATS:
                unlogged[kind] = one
            elif step is not None:
                self._announce(one, step, now, None)
        for kind, one in unlogged.items():
            more = "%d more problems of the kind %s persist"
            one.problem.log.log(one.level, more, repeats[kind] - MAX_REPEATS, kind)

    def _step(self, one: _Open, now: float) -> str | None:
        """Return why a problem is logged now, or None if it is not."""
        if now >= one.due:
            step = "repeated" if one.shown else "began"
            if one.shown:
                one.interval = REPEATS.after(one.interval)
            one.shown, one.due = True, now + one.interval
            one.causes.clear()
        elif (
            one.shown
            and now - one.logged_at >= CHECK_INTERVAL
            and len(one.causes) < MAX_CAUSES
            and one.cause not in one.causes
        ):
            step = "changed"
        else:
            return None
        one.causes.add(one.cause)
        one.logged_at = now
        return step

    def _announce(self, one: _Open, step: str, now: float, error: BaseException | None) -> None:
        data = _data(one, now)
        text = one.text
        if step != "began":
            text += f" (the problem has lasted {duration_text(data['seconds'])})"
        one.problem.log.log(one.level, "%s", text, exc_info=error, extra={"problem": data})
        if step != "repeated":
            self._node.events.emit(f"problem_{step}", **data)

    def _ended(self, one: _Open, reason: str, text: str) -> None:
        kind, subject = one.problem.key
        seconds = self._node.clock.now() - one.since
        one.problem.log.info("%s (after %s)", text, duration_text(seconds))
        data = {"kind": kind, "subject": subject, "reason": reason, "seconds": seconds}
        self._node.events.emit("problem_ended", **data, text=sendable(redacted(text)[:MAX_TEXT]))

    def _arm(self, now: float) -> None:
        node = self._node
        with self._lock:
            if self._armed or node.simulated or not self.open:
                return
            self._armed = True
        node.timers.arm(now + CHECK_INTERVAL, node.new_ref(), None, action=self._fire)

    def _fire(self) -> None:
        self._armed = False
        self._arm(self._node.clock.now())
        self.check()


def _data(one: _Open, now: float) -> dict[str, Any]:
    kind, subject = one.problem.key
    level = "error" if one.level >= logging.ERROR else "warning"
    seconds = now - one.since
    subject = redacted(subject)
    return {"kind": kind, "subject": subject, "text": one.text, "level": level, "seconds": seconds}
