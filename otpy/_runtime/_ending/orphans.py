"""Orphans: threads that still run although their process is dead.

Such a thread gets ``ProcessExit`` at its next otpy call. An orphan that makes no such call for
``orphan_grace`` seconds is reported once, with its stack.

An orphan that continues to compute is interrupted once: ``ProcessExit`` is raised in its own code.
This is an unusual measure (``_watch/interrupt.py`` says why), so these limits apply:

- Only a thread that otpy has started, and that works for this process alone, is interrupted. The
  main thread, a web worker's, an event loop's and one that runs ``process.blocking`` never are.
- The thread's CPU clock must still advance, because a blocked thread does no harm and would not
  notice the exception. The orphan of a term is left to ``interruptions.py`` instead.
- A class with ``interrupt="never"`` is exempt.
- An orphan that catches the exception is not interrupted again.
"""

import threading
import time
from math import inf
from typing import TYPE_CHECKING, Any

import msgspec

from otpy._runtime._ending.interruptions import forbids_interruption
from otpy._runtime._watch.interrupt import (
    INTERRUPT_INTERVAL,
    Interrupter,
    frames_of,
    package_of_process,
    shown_stack,
)
from otpy._runtime.logger import logger
from otpy._runtime.reports import name_of, shown_reason, with_report
from otpy._system import clocks
from otpy._system.clocks import clock_seconds
from otpy.terms._doubling import Doubling
from otpy.terms.pid import Pid
from otpy.terms.plain import reason_text

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.threads import ThreadProcess

LOG = logger("otpy.process")
PAUSES = Doubling(0.1, 1.0)  # seconds until the next check of a reported orphan's CPU clock
SUCCESSOR_TIMEOUT = 5.0  # seconds to look for a successor before the report is made without one
LAST_SUCCESSION = 0.5  # the same, on a node that is about to disconnect
POLL_INTERVAL = 0.01  # seconds between attempts to find a successor in that case
MAX_ATTEMPTS = 50  # attempts to find a thread where it can be interrupted, in one check
INTERRUPTED = (
    "The thread of process %s was interrupted, once: it was still working after the process had "
    "ended"
)


class _Case(msgspec.Struct, eq=False):
    died: float
    # The time of death on the real clock. ``join`` needs this, because threads run in real time
    # even if the node's clock does not.
    really_died: float
    at: float  # when the next check is due
    is_exempt: bool  # True if it must not be interrupted, or not again
    pause: float = PAUSES.first
    cpu: float | None = None  # its CPU time at the last check, in seconds
    is_reported: bool = False
    names: list[Any] = []  # its former names in the cluster, which are free now


class Orphans(dict[Pid, "ThreadProcess"]):
    """The orphans of one node, by pid."""

    def __init__(self, node: "Node") -> None:
        super().__init__()
        self._node = node
        self._cases: dict[Pid, _Case] = {}
        self._checking = threading.Lock()

    def add(self, proc: "ThreadProcess") -> None:
        """Add a process that has died while its thread may still run its code."""
        now = self._node.clock.now()
        due = now + self._node.orphan_grace
        self._cases[proc.pid] = _Case(now, clocks.monotonic(), due, forbids_interruption(proc))
        self[proc.pid] = proc

    def names_released(self, holder: Pid, who: Any, names: list[Any]) -> None:
        """Report that the names of ``holder`` were released while code still ran for it.

        ``who`` is the pid of the process that runs the code, or the number of a pool call.
        """
        case = self._cases.get(who)
        if case is not None:
            case.names = names
            case.is_reported = False
            case.pause = PAUSES.first
            case.at = self._node.clock.now()
            case.died = case.at - self._node.orphan_grace
            # The holder was recorded as an orphan only now, after lingering for ``orphan_grace``.
            # Backdate its death, so that ``join`` does not wait that long a second time.
            if who == holder:
                case.really_died -= self._node.orphan_grace
        elif type(who) is int:
            LOG.warning(
                "A thread of the pool still runs code for %r, which has ended; its names %r are "
                "free, so another process may run beside it",
                holder,
                names,
            )

    def report_named(self) -> None:
        """Report the orphans whose names in the cluster were released, before the node disconnects.

        Afterwards the node could not see which processes have the names.
        """
        until = clocks.monotonic() + LAST_SUCCESSION
        with self._checking:
            for pid, case in list(self._cases.items()):
                proc = self.get(pid)
                if proc is None or not case.names or case.is_reported:
                    continue
                while not (found := self._successors(proc, case)) and clocks.monotonic() < until:
                    time.sleep(POLL_INTERVAL)
                case.is_reported = True
                self._report(proc, case, self._node.clock.now(), found)

    def close(self) -> None:
        self._cases.clear()

    def drop(self, pid: Pid) -> None:
        self.pop(pid, None)
        self._cases.pop(pid, None)

    def wait(self, now: float) -> float:
        """Return the seconds until the next check is due; infinite if there is none."""
        first = min((case.at for case in list(self._cases.values())), default=inf)
        return max(0.0, first - now)

    def awaited(self) -> "dict[Pid, ThreadProcess]":
        """Return the orphans whose work the end of the program would cut short for good."""
        return {pid: proc for pid, proc in self.copy().items() if not proc.is_dispensable}

    def join(self, seconds: float) -> None:
        """Wait for each thread to end, until ``seconds`` after its process's death."""
        for pid, proc in self.awaited().items():
            if (case := self._cases.get(pid)) is not None:
                proc.join_body(max(0.0, case.really_died + seconds - clocks.monotonic()))

    def check(self, now: float) -> None:
        """Report orphans whose time has expired, and interrupt those that still compute."""
        if not self._checking.acquire(blocking=False):
            return  # an earlier check is still running
        try:
            for pid, case in list(self._cases.items()):
                proc = self.get(pid)
                if case.at <= now and proc is not None:
                    self._check(proc, case, now)
        finally:
            self._checking.release()

    def _check(self, proc: "ThreadProcess", case: _Case, now: float) -> None:
        case.at = now + case.pause
        cpu = cpu_seconds(proc)
        case.is_exempt = case.is_exempt or self._node.interruptions.has_armed(proc.pid)
        if not case.is_reported:
            successors = self._successors(proc, case)
            if case.names and not successors and now - case.died < SUCCESSOR_TIMEOUT:
                return
            # Set the flag before reporting, because ``names_released`` may reset it meanwhile.
            case.is_reported = True
            self._report(proc, case, now, successors)
        elif cpu is not None and case.cpu is not None and cpu > case.cpu and not case.is_exempt:
            self._interrupt(proc, case)
        else:
            case.pause = PAUSES.after(case.pause)
        case.cpu = cpu

    def _interrupt(self, proc: "ThreadProcess", case: _Case) -> None:
        package = package_of_process(proc)
        interrupter = Interrupter(proc)
        try:
            for _ in range(MAX_ATTEMPTS):
                if interrupter.interrupt(proc.turn, package, proc.reason):
                    case.is_exempt = True
                    LOG.warning(INTERRUPTED, proc.name or repr(proc.pid))
                    reason = reason_text(proc.reason)
                    self._node.events.emit("orphan_interrupted", pid=proc.pid, reason=reason)
                    return
                time.sleep(INTERRUPT_INTERVAL)
        finally:
            interrupter.cancel()

    def _successors(self, proc: "ThreadProcess", case: _Case) -> dict[Any, Pid]:
        service = self._node.name_services.get("global")
        if service is None:
            return {}
        found = {name: service.whereis_name(name) for name in case.names}
        return {name: pid for name, pid in found.items() if pid not in (None, proc.pid)}

    def _report(
        self, proc: "ThreadProcess", case: _Case, now: float, successors: dict[Any, Pid]
    ) -> None:
        seconds = now - case.died
        frames = frames_of(proc.thread)
        if not frames:
            return  # it has just ended
        stack = shown_stack(frames)
        overlap = "".join(
            f"; {pid!r} has its name {name!r} now, so both may run"
            for name, pid in successors.items()
        )
        if free := [name for name in case.names if name not in successors]:
            overlap += f"; its names {free!r} are free, so another process may run beside it"
        report: dict[str, Any] = {
            "label": "orphan",
            "pid": proc.pid,
            "registered_name": name_of(proc),
            "reason": proc.reason,
            "seconds": seconds,
            "stack": stack,
            "successors": successors,
        }
        LOG.warning(
            "The thread of process %s runs on %.1f s after the process ended with %s%s\n%s",
            proc.name or repr(proc.pid),
            seconds,
            shown_reason(proc.reason),
            overlap,
            "".join(stack).rstrip(),
            extra=with_report(report),
        )
        self._node.events.emit("orphan", **{**report, "reason": reason_text(proc.reason)})


def cpu_seconds(proc: "ThreadProcess") -> float | None:
    """Return the thread's CPU time; None if it has ended or the system does not report it."""
    return clock_seconds(proc.cpu_clock)
