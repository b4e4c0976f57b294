"""The watchdog: it reports processes that hold a scheduler too long, and terminates them.

One thread of the node checks each scheduler's ``turn``, which changes with every dispatch.

- Unchanged for ``HELD_REPORT_DELAY`` seconds: the watchdog reports the process once. Each check
  adds the time since the last one, but at most twice the planned interval. So time in which the
  machine is suspended, or another thread keeps the GIL, hardly counts.
- Unchanged for ``green_limit`` seconds: the process is interrupted (``interrupt.py``). If it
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
HELD = "Process %r holds the scheduler %s for %.3f s: %s\n%s"
RELEASED = "Process %r has let go of the scheduler %s after %.3f s: %s"
ENDED = "Process %r has let go of the scheduler %s after %.3f s, ended by green_limit: %s"
STUCK = (
    "Process %r holds the scheduler %s for %.3f s and cannot be ended so far: it was never found "
    "running its own Python code (use process.blocking): %s\n%s"
)


class _Watch:
    """The state of one scheduler: the dispatch seen at the last check, and its reports."""

    def __init__(self, sched: "Scheduler", limit: float) -> None:
        self.sched = sched
        self.limit = limit
        self.interrupter = Interrupter(sched)
        self.begin(0, 0.0)

    def begin(self, turn: int, now: float) -> None:
        self.turn = turn
        self.since = now
        self.held = 0.0  # seconds
        self.next_interrupt = 0.0  # the value of ``held`` at which it is interrupted again
        self.may_be_stuck = True  # False once it was interrupted, or reported as stuck
        self.proc: GreenProcess | None = None
        self.report: dict[str, Any] | None = None


class Watchdog:
    """Watches the schedulers of one node from a daemon thread of its own."""

    def __init__(self, node: "Node", green_limit: float) -> None:
        self.node = node
        self.green_limit = green_limit
        self._schedulers = [node.kernel, node.user]
        self._watches = [_Watch(sched, green_limit) for sched in self._schedulers]
        # If a user's handler blocks one of otpy's own servers, the server is reported, but never
        # terminated. Its scheduler does not wake the watchdog, because every incoming frame would.
        self._watches.append(_Watch(node.cluster, float("inf")))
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
        if not is_seconds(green_limit) or green_limit == 0:
            raise BadArgument(f"green_limit={shown(green_limit)}; expected seconds, more than 0")

    def start(self) -> None:
        start_thread(self._thread)

    def stop(self, timeout: float) -> None:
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
            watch.interrupter.cancel()

    def holding(self) -> "list[tuple[GreenProcess, float, str | None]]":
        """Return the processes that hold a scheduler now: for how long, and by which callback."""
        now = self.node.clock.now()
        return [
            (proc, now - watch.since, named["callback"])
            for watch in self._watches
            if (proc := watch.proc) is not None and (named := watch.report) is not None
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
            watch.interrupter.cancel()
            self._report_released(watch, now)
            watch.begin(turn, now)
            return CHECK_INTERVAL if moved or not sched.sleeping else 0.0
        watch.held += min(passed, 2 * CHECK_INTERVAL)
        is_unreported = watch.held > HELD_REPORT_DELAY and watch.report is None
        if (is_unreported or watch.held > watch.limit) and was_paused_within(self.node, watch.held):
            watch.held = 0.0
        elif is_unreported:
            self._report_held(watch, proc, now)
        if watch.held <= watch.limit or watch.report is None:
            return CHECK_INTERVAL
        return self._end(watch, proc, now)

    # Reports. The pool writes them, because the process may hold a lock of the log.

    def _report_held(self, watch: _Watch, proc: "GreenProcess", now: float) -> None:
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
        watch.proc, watch.report = proc, report
        self._report(logging.WARNING, HELD, report)

    def _report_released(self, watch: _Watch, now: float) -> None:
        proc, named = watch.proc, watch.report
        if proc is None or named is None:
            return
        ended = not proc.alive and same(proc.reason, (GREEN_LIMIT, self.green_limit))
        report = {**named, "label": "scheduler_released", "seconds": now - watch.since}
        report["ended"] = ended
        del report["stack"]
        level, text = (logging.ERROR, ENDED) if ended else (logging.INFO, RELEASED)
        self._report(level, text, report)

    def _report(self, level: int, text: str, report: dict[str, Any], is_event: bool = True) -> None:
        def job() -> None:
            who = report["registered_name"] or report["pid"]
            args = [who, report["scheduler"], report["seconds"], _callback_text(report)]
            if "stack" in report:
                args.append("".join(report["stack"]).rstrip())
            LOG.log(level, text, *args, extra=with_report(report))
            if is_event:
                self.node.events.emit(report["label"], **report)

        self._submit(job)

    # Termination.

    def _end(self, watch: _Watch, proc: "GreenProcess", now: float) -> float:
        """Try to terminate the process; return the seconds until the next check."""
        if watch.held < watch.next_interrupt:
            return CHECK_INTERVAL
        limit = self.green_limit
        package = package_of_process(proc)
        if watch.interrupter.interrupt(watch.turn, package, (GREEN_LIMIT, limit)):
            watch.may_be_stuck = False
            watch.interrupter.cancel()
            watch.next_interrupt = watch.held + limit / 5  # time for ``terminate`` and clean-up
        elif watch.may_be_stuck and watch.held > limit * 1.2:
            watch.may_be_stuck = False
            self._report_stuck(watch, now)
        return INTERRUPT_INTERVAL

    def _report_stuck(self, watch: _Watch, now: float) -> None:
        assert watch.report is not None
        frames = frames_of(watch.sched.thread)
        report: dict[str, Any] = {
            **watch.report,
            "label": "scheduler_held_unendable",
            "seconds": now - watch.since,
            "stack": shown_stack(frames),
        }
        self._report(logging.ERROR, STUCK, report, is_event=False)


def _callback_text(report: dict[str, Any]) -> str:
    cls = report["class"]
    callback = report["callback"] or "its loop"
    return f"{callback} of {cls.__module__}.{cls.__qualname__}" if cls is not None else callback
