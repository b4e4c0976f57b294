"""Interrupts the threads of ending processes that work in a term, and block outside otpy.

Such code, a listener for example, sees no exit signal. So its thread raises ``ProcessExit`` itself
(``_watch/interrupt.py``), once, and never while it cleans up.

| the term | the thread is interrupted | where |
|---|---|---|
| has a rival, or is outlived | at once | at the next iteration of any loop, or the next function |
| still lasts | when the time to stop is nearly over | between two iterations of its present loops |

The second row lets a listener finish the item that it has taken. It leaves out calls, casts and
ticks, because a stop that cuts one of those short must report a loss.

A thread that sleeps cannot raise anything. If it waits for the next item of a ``for``, it can do no
more work, so otpy *gives it up*: its process ends, and nobody waits for the thread. When the
program stops, the same goes for any wait in a loop, because it may be that of an idle listener.
"""

import sys
from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from types import FrameType
from typing import TYPE_CHECKING, Any

from otpy._runtime._ending.deadline import ALL, RECORDING, WORK, StopTime
from otpy._runtime._ending.origins import outwards
from otpy._runtime._ending.term import REACTION_TIME, Term
from otpy._runtime._watch import interrupt
from otpy._runtime._watch.finally_blocks import finally_lines
from otpy._runtime._watch.interrupt import SPARED, PendingExit, PendingExits, frames_of
from otpy._runtime._watch.loop_places import item_places, places_around, waits_for_item
from otpy._runtime.limits import described
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process, behaviour_of
from otpy._runtime.reports import server_class
from otpy._runtime.source_lines import OTPY
from otpy._runtime.threads import ThreadProcess
from otpy.terms.errors import ProcessExit
from otpy.terms.pid import Pid
from otpy.terms.plain import reason_text
from otpy.terms.reasons import SHUTDOWN

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.process")
CHECK_INTERVAL = 0.05  # seconds
SLOW_INTERVAL = 0.5  # seconds between two checks of a thread that has had its exit for as long
LEAST_TIME = 0.15  # seconds in which a thread can raise its exit before it is given up
HAS_RIVAL = "was interrupted, once: it was still working after its term"
IS_LATE = (
    "was interrupted in its loop, because its time to stop was nearly over. That is the usual end "
    "of a listener. If the loop must finish, give the child a longer shutdown="
)
IS_IDLE = "waits for the next item of its loop, and will be interrupted when that comes"
SLEEPS = (
    "is given up in a call within its loop, because its time to stop is over. That is the usual "
    "end of an idle listener. If the call must finish, give the child a longer shutdown="
)


class ThreadExit(PendingExit):
    """The exit of one thread. The thread itself calls the methods that may raise it."""

    def __init__(self, proc: ThreadProcess, reason: Any) -> None:
        super().__init__(proc, proc.turn, interrupt.package_of_process(proc), reason)
        self.proc = proc
        self.callback = proc.handled  # later callbacks belong to the orderly end
        self.loops: dict[FrameType, frozenset[int]] | None = None  # None: it is raised anywhere

    def function_begins(self, frame: FrameType) -> None:
        if self.loops is None:
            super().function_begins(frame)

    def stops_at(self, frame: FrameType, at: int) -> bool:
        if self.loops is not None:
            return at in self.loops.get(frame, ())
        return super().stops_at(frame, at) or at in item_places(frame.f_code)

    def raise_in(self, frame: FrameType) -> None:
        if not (_handles_exit() or self.is_spared(interrupt.outwards(frame))):
            super().raise_in(frame)

    def is_spared(self, frames: Iterable[FrameType]) -> bool:
        """Return whether the thread cleans up, or does what follows the request to stop."""
        proc = self.proc
        if proc.handled != self.callback or behaviour_of(proc).is_terminating:
            return True
        has_taken_exit = proc.alive and proc.server is None and proc.trap_exit and not proc.mailbox
        return has_taken_exit or any(map(_cleans_up, frames))


def _handles_exit() -> bool:
    error = sys.exception()
    while error is not None and not isinstance(error, ProcessExit):
        error = error.__context__
    return error is not None


def _cleans_up(frame: FrameType) -> bool:
    code = frame.f_code
    if code.co_filename.startswith(OTPY):
        return False
    return code.co_name in SPARED or frame.f_lineno in finally_lines(code)


class Watched:
    """The checks of one thread, which end with it. They run on the kernel's thread."""

    def __init__(self, proc: ThreadProcess, terms: list[Term], pending: ThreadExit) -> None:
        self.proc = proc
        self.node = proc.node
        self.name = ""  # set with the exit, because a process forgets its code when it ends
        self.terms = terms
        self.pending = pending
        # The limits while its term lasts. The last one is set only if the program stops.
        self.began = self.loops_until = self.sleeps_until = self.idle_until = inf
        self.is_ending = False  # False while it is a holder that may get its name again
        self.is_outlived = False
        self.armed_at = inf
        self.is_given_up = False
        self.is_reported = False

    @property
    def is_over(self) -> bool:
        """True once the thread has left the code that is watched."""
        proc, thread = self.proc, self.proc.thread
        if proc.alive and not self.is_ending:
            return proc.handled != self.pending.callback or not self.terms[0].has_rival()
        return proc.body_over and not (self.is_given_up and thread and thread.is_alive())

    def limit(self, time: StopTime, work_ends: float) -> None:
        """Divide the time that the process has to stop."""
        self.began = time.began
        if time.until < inf:
            self.loops_until = min(time.end_of(0.0), work_ends)
            self.sleeps_until = min(time.end_of(RECORDING), work_ends)
        if (stop := self.terms[0].stop_time()) is not None:
            self.idle_until = stop.end_of_tasks(0.0)  # shared, so many idle listeners cost little

    def check(self) -> float:
        """Take the next step that is due; return the seconds until the next check."""
        proc, pending, now = self.proc, self.pending, self.node.clock.now()
        if pending.is_raised or self.is_given_up:
            return SLOW_INTERVAL
        if self.is_outlived or any(term.has_rival() for term in self.terms):
            if not proc.alive:
                pending.callback = proc.handled
            if self.armed_at == inf or pending.loops is not None:
                self.arm(None)
            elif now >= self.armed_at + LEAST_TIME and not self.awaits_terminate():
                self.give_up_if_idle()
            return CHECK_INTERVAL if now < self.armed_at + SLOW_INTERVAL else SLOW_INTERVAL
        if proc.handled != pending.callback:
            pending.callback, pending.loops, self.armed_at = proc.handled, {}, inf
        if self.loops_until < inf and _may_stop_early(proc):
            self.check_time(now)
        return CHECK_INTERVAL

    def check_time(self, now: float) -> None:
        if self.armed_at == inf:
            if now >= self.loops_until or (now >= self.idle_until and self.is_idle()):
                frames = self.pending.own_frames(frames_of(self.proc.thread))
                if loops := {one: places for one in frames if (places := places_around(one))}:
                    self.arm(loops)
            return
        is_late = now >= max(self.sleeps_until, self.armed_at + LEAST_TIME)
        if is_late or (self.began >= self.idle_until and not self.awaits_terminate()):
            self.give_up_if_idle()
        is_last_chance = is_late and self.idle_until < inf and not self.is_given_up
        if is_last_chance and any(map(places_around, self.frames_at_work())):
            self.give_up(SLEEPS)

    def awaits_terminate(self) -> bool:
        return self.proc.alive and behaviour_of(self.proc).has_terminate

    def frames_at_work(self) -> list[FrameType]:
        """Return the user's frames; none if the thread must not be interrupted where it is."""
        frames = frames_of(self.proc.thread)
        is_spared = self.pending.is_spared(frames) or not interrupt.may_end(frames)
        return [] if is_spared or self.proc.waiting else self.pending.own_frames(frames)

    def is_idle(self) -> bool:
        return any(map(waits_for_item, self.frames_at_work()[:1]))

    def arm(self, loops: dict[FrameType, frozenset[int]] | None) -> bool:
        """Give the thread its exit; return whether that was possible."""
        self.name = self.name or described(self.proc).replace(".init)", ")")
        self.pending.loops = loops
        is_armed = self.node.interruptions.exits.watch_thread(self.pending)
        self.armed_at = min(self.armed_at, self.node.clock.now()) if is_armed else inf
        return is_armed

    def give_up_if_idle(self) -> None:
        # The second check proves that no item has come before the exit was in place.
        if self.is_idle() and self.arm(None) and self.is_idle():
            self.give_up(IS_IDLE)

    def give_up(self, text: str) -> None:
        if self.arm(None) and not (self.pending.is_raised or self.proc.pooled):
            self.is_given_up = True
            self.log(text)
            self.proc.give_up(self.pending.reason)

    def report(self) -> None:
        """Report the interruption if it has happened, and stop watching the thread's code."""
        pending = self.pending
        if pending.is_raised and not self.is_reported:
            self.is_reported = True
            self.node.interruptions.exits.cancel(pending)
            if not self.is_given_up:
                self.log(HAS_RIVAL if pending.loops is None else IS_LATE)
            self.node.events.emit(
                "orphan_interrupted", pid=self.proc.pid, reason=reason_text(pending.reason)
            )

    def log(self, text: str) -> None:
        LOG.warning("The thread of process %s %s", self.name, text)


SetLimits = Callable[[Watched], None] | None


def _may_stop_early(proc: ThreadProcess) -> bool:
    """Return False for work that a graceful stop must either finish or report as lost."""
    loop = behaviour_of(proc)
    if proc.is_dispensable or loop.must_finish_callback or loop.needs_reserve:
        return False
    return proc.term is not None and proc.term.may_be_listener(proc)


def _end_isolated(proc: Process, terms: list[Term], callback: int) -> None:
    """End the OS process of a server that stays in a callback although its term is lost."""
    stays = proc.is_busy and proc.handled == callback and not behaviour_of(proc).is_terminating
    if stays and proc.os_process and any(one.is_lost() and one.has_rival() for one in terms):
        proc.os_process.leave()


class Interruptions:
    """The watched threads of one node. Any thread may call the methods that begin with "watch"."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self.exits = PendingExits()
        self._watched: dict[Pid, Watched] = {}

    def watch_asked(self, proc: Process, stopper: Pid, seconds: float | None) -> None:
        """Watch a living process that is about to be asked to stop within ``seconds``."""
        terms = [one for one in outwards(proc.term) if not (one.holder is proc and one.is_elected)]
        if terms and not behaviour_of(proc).is_internal:
            self._watch(proc, terms, SHUTDOWN, partial(self._limit, stopper, seconds))

    def watch_dead(self, proc: Process, terms: list[Term]) -> None:
        self._watch(proc, terms, proc.reason, self._limit_of_dead)

    def watch_holder(self, term: Term, reason: Any) -> None:
        """Watch the present callback of a holder that has lost its name."""
        self._watch(term.holder, [term], reason, None)

    def _watch(self, proc: Process, terms: list[Term], reason: Any, limit: SetLimits) -> None:
        node = self._node
        if proc.os_process and proc.server is not None and proc.is_busy:
            node.timers.call_later(REACTION_TIME, partial(_end_isolated, proc, terms, proc.handled))
        if node.watchdog is None or not isinstance(proc, ThreadProcess) or proc.os_process:
            return
        is_own = proc.has_body and not (proc.pooled and proc.alive)
        if is_own and not forbids_interruption(proc):
            watched = Watched(proc, terms, ThreadExit(proc, reason))
            node.kernel.post(None, partial(self._add, watched, limit))

    def _add(self, new: Watched, limit: SetLimits) -> None:
        watched = self._watched.setdefault(new.proc.pid, new)
        if limit is not None and watched.loops_until == inf:
            watched.is_ending = True
            limit(watched)
        if watched is new:
            is_callback = new.proc.alive and new.proc.server is not None  # it may be a short one
            self._node.timers.call_later(CHECK_INTERVAL * is_callback, partial(self._check, new))

    def _limit(self, stopper: Pid, seconds: float | None, watched: Watched) -> None:
        deadline = self._node.deadline
        time = deadline.time_for_child(stopper, seconds)
        watched.limit(StopTime(time.began, time.until), deadline.end_of(WORK, stopper))

    def _limit_of_dead(self, watched: Watched) -> None:
        node, term = self._node, watched.terms[0]
        if (stop := term.stop_time()) is not None:
            now = node.clock.now()
            until = max(now + node.orphan_grace, node.deadline.end_of(ALL, term.holder.pid))
            watched.limit(StopTime(now, until), stop.end_of(WORK))

    def _check(self, watched: Watched) -> None:
        watched.report()
        if watched.is_over:
            self.exits.cancel(watched.pending)
            del self._watched[watched.proc.pid]
        else:
            self._node.timers.call_later(watched.check(), partial(self._check, watched))

    def interrupt_now(self, pid: Pid) -> None:
        """Interrupt a watched thread at once, because it has outlived its term."""
        if (watched := self._watched.get(pid)) is not None:
            watched.is_outlived = True

    def has_armed(self, pid: Pid) -> bool:
        """Return whether a thread already has a pending exit, so that it needs no second one."""
        watched = self._watched.get(pid)
        return watched is not None and watched.armed_at < inf

    def close(self) -> None:
        for watched in list(self._watched.values()):
            watched.report()
            self.exits.cancel(watched.pending)
        self._watched.clear()


def forbids_interruption(proc: Process) -> bool:
    return getattr(server_class(proc), "_otpy_interrupt", "once") == "never"
