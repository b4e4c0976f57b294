"""The watchdog: it reports processes that hold a scheduler too long, and terminates them.

A green process that blocks or computes delays all others on its scheduler, and the signals to
itself. One thread of the node checks each scheduler's ``turn``, which changes with every dispatch.

- Unchanged for ``HELD_REPORT_DELAY`` seconds: the watchdog logs one warning on the logger
  ``otpy.scheduler`` and emits the telemetry event ``scheduler_held``, then ``scheduler_released``
  when the process lets go. Each check adds the time since the last one, but at most twice the
  planned interval. So time in which the machine is suspended, or another thread keeps the GIL,
  hardly counts.
- Unchanged for ``green_limit`` seconds: the process is interrupted in its own Python code, by the
  rules of ``interrupt.py`` that make this safe, and exits with ``("green_limit", seconds)``. If it
  catches the exception, it is interrupted again as long as it holds the scheduler. C code that does
  not return cannot be ended; an error in the log says so.
- If either limit is reached and a debugger has paused the program meanwhile, both timers restart.

While all schedulers sleep, the watchdog sleeps, too. The first scheduler to wake up wakes it.
"""

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from otpy._runtime._wakeups import WakeupLock
from otpy._runtime._watch.debugger import was_paused_within
from otpy._runtime._watch.interrupt import (
    INTERRUPT_INTERVAL,
    Interrupter,
    callback_of,
    frames_of,
    package_of_process,
    shown_stack,
)
from otpy._runtime._watch.switch_interval import Lateness
from otpy._runtime.logger import logger
from otpy._runtime.reports import server_class, user_function, with_report
from otpy._runtime.scheduler import start_thread
from otpy._system import clocks
from otpy._system.futexes import grow_futex_table
from otpy.terms.errors import BadArgument
from otpy.terms.reasons import GREEN_LIMIT
from otpy.terms.texts import shown
from otpy.terms.values import is_seconds, same

if TYPE_CHECKING:
    from otpy._runtime._watch.sampling import Sampling
    from otpy._runtime.node import Node
    from otpy._runtime.scheduler import GreenProcess, Scheduler

LOG = logger("otpy.scheduler")
CHECK_INTERVAL = 0.01  # seconds between checks
# Seconds for which a green process may block its scheduler before it is reported.
HELD_REPORT_DELAY = 0.05
IDLE_INTERVAL = 1.0  # seconds between checks while all schedulers sleep, in case a wakeup is missed


class _Watch:
    """The state of one scheduler: the dispatch seen at the last check, and its reports."""

    __slots__ = (
        *("again", "ended_by", "held", "limit", "named", "proc", "sched", "since", "interrupts"),
        "turn",
    )

    def __init__(self, sched: "Scheduler", limit: float) -> None:
        self.sched = sched
        self.limit = limit
        self.ended_by = Interrupter(sched)
        self.begin(0, 0.0)

    def begin(self, turn: int, now: float) -> None:
        """Start to observe another dispatch."""
        self.turn = turn
        self.since = now
        self.held = 0.0
        self.again = 0.0
        self.interrupts = 0
        self.proc: GreenProcess | None = None
        self.named: dict[str, Any] | None = None


class Watchdog:
    """Watches the schedulers of one node from a daemon thread of its own."""

    def __init__(
        self,
        node: "Node",
        schedulers: list["Scheduler"],
        green_limit: float,
        servers: "Scheduler | None" = None,
    ) -> None:
        self.node = node
        self.green_limit = green_limit
        self._schedulers = schedulers
        self._watches = [_Watch(sched, green_limit) for sched in schedulers]
        if servers is not None:
            # If a user's handler blocks one of otpy's own servers, the server is reported, but
            # never terminated. Its scheduler does not wake the watchdog, because every incoming
            # frame would do so.
            self._watches.append(_Watch(servers, float("inf")))
        self._wakeup_lock = WakeupLock()
        self._wakeup_lock.acquire()
        self._stopping = False
        self.sampling: Sampling | None = None  # set while the processes are inspected
        self._checked_at = 0.0
        self._orphans_checked = True  # False while a check of the orphans is queued or running
        self._thread = threading.Thread(
            target=self._main, name=f"otpy-watchdog-{node.name}", daemon=True
        )

    @staticmethod
    def check_limit(green_limit: object) -> None:
        """Raise ``BadArgument`` unless the limit is a number above 0, or ``float("inf")``."""
        if not is_seconds(green_limit) or green_limit == 0:
            raise BadArgument(f"green_limit={shown(green_limit)}; expected seconds, more than 0")

    def start(self) -> None:
        """Start the thread."""
        start_thread(self._thread)

    def stop(self, timeout: float) -> None:
        """End the thread."""
        self._stopping = True
        self._wakeup()
        if self._thread.is_alive() and self._thread is not threading.current_thread():
            self._thread.join(timeout)

    def _wakeup(self) -> None:
        for sched in self._schedulers:
            sched.on_wake = None
        try:
            self._wakeup_lock.release()
        except RuntimeError:
            pass  # another scheduler has woken it already

    def _main(self) -> None:
        pause, lateness = CHECK_INTERVAL, Lateness(self.node, self._submit)
        while not self._stopping:
            due = clocks.monotonic() + pause
            woken = self._wakeup_lock.acquire(timeout=pause)
            if not woken:
                now = clocks.monotonic()
                lateness.add(now, now - due)
                grow_futex_table()
            pause = CHECK_INTERVAL if woken else self.check()
        for watch in self._watches:
            watch.ended_by.cancel()

    def holding(self) -> "list[tuple[GreenProcess, float, str | None]]":
        """Return the processes that hold a scheduler now: for how long, and by which callback."""
        now = self.node.clock.now()
        return [
            (proc, now - watch.since, named["callback"])
            for watch in self._watches
            if (proc := watch.proc) is not None and (named := watch.named) is not None
        ]

    def check(self) -> float:
        """Check each scheduler once; return the seconds until the next check."""
        now = self.node.clock.now()
        orphaned = self.node.orphans.wait(now)
        if not orphaned and self._orphans_checked:
            self._orphans_checked = False
            if not self._submit(lambda: self._check_orphans(now)):
                self._orphans_checked = True
        passed, self._checked_at = now - self._checked_at, now
        pauses = [self._check(watch, now, passed) for watch in self._watches]
        if self.sampling is not None:
            self.sampling.expire(now)
        due = self.node.vitals.check(now, self._submit)
        if any(pauses):
            return min(pause for pause in pauses if pause)
        for sched in self._schedulers:
            sched.on_wake = self._wakeup
        # ``on_wake`` is set before this check, so a scheduler that wakes up later calls it.
        if all(sched.sleeping for sched in self._schedulers):
            return min(IDLE_INTERVAL, max(CHECK_INTERVAL, min(orphaned, due)))
        return CHECK_INTERVAL

    def _check_orphans(self, now: float) -> None:
        try:
            self.node.orphans.check(now)
        finally:
            self._orphans_checked = True

    def _submit(self, job: Callable[[], None]) -> bool:
        """Run a job on the pool; return False if the system has no thread for it."""
        try:
            self.node.pool.submit(job)
        except RuntimeError:
            return False
        return True

    def _check(self, watch: _Watch, now: float, passed: float) -> float:
        sched = watch.sched
        turn, proc = sched.turn, sched.running
        if proc is not None and self.sampling is not None and self.sampling.busy is not None:
            self.sampling.busy[proc.pid] += min(passed, 2 * CHECK_INTERVAL)
        if turn != watch.turn or proc is None:
            moved = turn != watch.turn
            self._let_go(watch, now)
            watch.begin(turn, now)
            return CHECK_INTERVAL if moved or not sched.sleeping else 0.0
        watch.held += min(passed, 2 * CHECK_INTERVAL)
        is_to_name = watch.held > HELD_REPORT_DELAY and watch.named is None
        if (is_to_name or watch.held > watch.limit) and was_paused_within(self.node, watch.held):
            watch.held = 0.0
        elif is_to_name:
            self._name(watch, proc, now)
        if watch.held <= watch.limit or watch.named is None:
            return CHECK_INTERVAL
        return self._end(watch, proc, now)

    # Reports. The pool writes them, because the process may hold a lock of the log.

    def _name(self, watch: _Watch, proc: "GreenProcess", now: float) -> None:
        """Report the process that holds the scheduler."""
        sched = watch.sched
        frames = frames_of(sched.thread)
        cls = server_class(proc)
        report: dict[str, Any] = {
            "label": "scheduler_held",
            "scheduler": sched.name,
            "pid": proc.pid,
            "registered_name": proc.name,
            "class": cls,
            "callback": callback_of(frames, cls, user_function(proc.fn)),
            "seconds": now - watch.since,
            "stack": shown_stack(frames),
        }
        if sched.turn != watch.turn:
            return  # it has just let go, so the stack may be another process's
        watch.proc, watch.named = proc, report
        self._report(
            lambda: LOG.warning(
                "Process %r holds the scheduler %s for %.3f s: %s\n%s",
                *_who(report),
                report["seconds"],
                _what(report),
                "".join(report["stack"]).rstrip(),
                extra=with_report(report),
            ),
            "scheduler_held",
            report,
        )

    def _let_go(self, watch: _Watch, now: float) -> None:
        watch.ended_by.cancel()
        proc, named = watch.proc, watch.named
        if proc is None or named is None:
            return
        ended = not proc.alive and same(proc.reason, (GREEN_LIMIT, self.green_limit))
        report = {**named, "label": "scheduler_released", "seconds": now - watch.since}
        report["ended"] = ended
        del report["stack"]
        self._report(
            lambda: LOG.log(
                logging.ERROR if ended else logging.INFO,
                "Process %r has let go of the scheduler %s after %.3f s%s: %s",
                *_who(report),
                report["seconds"],
                ", ended by green_limit" if ended else "",
                _what(report),
                extra=with_report(report),
            ),
            "scheduler_released",
            report,
        )

    def _report(self, log: Callable[[], None], event: str | None, report: dict[str, Any]) -> None:
        def job() -> None:
            log()
            if event is not None:
                self.node.events.emit(event, **report)

        self._submit(job)

    # Termination.

    def _end(self, watch: _Watch, proc: "GreenProcess", now: float) -> float:
        """Try to terminate the process; return the seconds until the next check."""
        if watch.held < watch.again:
            return CHECK_INTERVAL
        limit = self.green_limit
        package = package_of_process(proc)
        if watch.ended_by.interrupt(watch.turn, package, (GREEN_LIMIT, limit)):
            watch.interrupts += 1
            watch.ended_by.cancel()
            watch.again = watch.held + limit / 5  # time for its ``terminate`` and other clean-up
        elif watch.interrupts == 0 and watch.held > limit * 1.2:
            watch.interrupts = -1
            self._cannot(watch, now)
        return INTERRUPT_INTERVAL

    def _cannot(self, watch: _Watch, now: float) -> None:
        assert watch.named is not None
        frames = frames_of(watch.sched.thread)
        report: dict[str, Any] = {
            **watch.named,
            "label": "scheduler_held_unendable",
            "seconds": now - watch.since,
            "stack": shown_stack(frames),
        }
        self._report(
            lambda: LOG.error(
                "Process %r holds the scheduler %s for %.3f s and cannot be ended so far: it was "
                "never found running its own Python code (use process.blocking): %s\n%s",
                *_who(report),
                report["seconds"],
                _what(report),
                "".join(report["stack"]).rstrip(),
                extra=with_report(report),
            ),
            None,
            report,
        )


def _who(report: dict[str, Any]) -> tuple[Any, str]:
    return report["registered_name"] or report["pid"], report["scheduler"]


def _what(report: dict[str, Any]) -> str:
    cls = report["class"]
    callback = report["callback"] or "its loop"
    return f"{callback} of {cls.__module__}.{cls.__qualname__}" if cls is not None else callback
