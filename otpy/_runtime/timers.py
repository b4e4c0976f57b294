"""Timers, which send a message or call a function later. They run on the kernel scheduler."""

import heapq
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import msgspec

from otpy._runtime._current import ends_caller
from otpy._runtime._ending.term_loops import as_step, loop_term, report_drop
from otpy._runtime.logger import logger
from otpy._system.thread_locks import RLock
from otpy.terms.pid import Pid, Ref

if TYPE_CHECKING:
    from otpy._runtime._ending.term import Term
    from otpy._runtime.node import Node

LOG = logger("otpy.scheduler")
MAX_CANCELLED_TIMERS = 64  # cancelled entries kept before the heap is compacted


class Timer(msgspec.Struct, eq=False):
    """An armed timer, which sends ``message`` to ``dest`` or calls ``action``.

    It is dropped when the process ``dest`` dies.
    """

    when: float
    ref: Ref
    dest: Pid | str | None
    message: Any
    period: float | None  # seconds until it is due again, counted from when it was due
    action: Callable[[], None] | None
    setter: Pid | None  # the process whose code has set it
    term: "Term | None" = None  # the term with which it ends: see ``_ending/term_loops.py``


class Timers:
    def __init__(self, node: "Node") -> None:
        self.node = node
        self.lock = RLock()  # a signal handler may run while it is held
        self.heap: list[tuple[float, int, Ref]] = []  # may hold references of cancelled timers
        self.armed: dict[Ref, Timer] = {}
        self.by_pid: dict[Pid, dict[Ref, None]] = {}

    def arm(
        self,
        when: float,
        ref: Ref,
        dest: Pid | str | None,
        message: Any = None,
        period: float | None = None,
        action: Callable[[], None] | None = None,
        setter: Pid | None = None,
    ) -> None:
        """Arm a timer. ``action`` runs on the kernel scheduler's thread, so it must not wait."""
        term = None
        proc = None if setter is None else self.node.procs.get(setter)
        if proc is not None and dest is not None and dest in (setter, proc.name):
            if proc.term is not None and (term := loop_term(proc)) is not None:
                if term.is_over:
                    return report_drop(term)
                dest, message = setter, as_step(message, term)
            if action is None:
                proc.note_own_item(message)
        timer = Timer(when, ref, dest, message, period, action, setter, term)
        with self.lock:
            if isinstance(dest, Pid):
                self.by_pid.setdefault(dest, {})[ref] = None
            self.armed[ref] = timer
            heapq.heappush(self.heap, (when, ref.number, ref))
            is_earliest = self.heap[0][2] is ref
        if is_earliest:
            self.node.kernel.wakeup()
        if isinstance(dest, Pid) and dest not in self.node.procs:
            self.forget(dest)  # it died before the timer was recorded for its pid

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        """Call ``action`` after ``seconds`` on the kernel scheduler's thread. It must not block."""
        self.arm(self.node.clock.now() + seconds, self.node.new_ref(), None, action=action)

    def cancel(self, ref: Ref, now: float) -> float | None:
        """Disarm a timer; return the seconds that were left, or None if it was not armed."""
        with self.lock:
            timer = self.armed.pop(ref, None)
            if timer is None:
                return None
            self._drop_owner(timer)
            self._compact()
        return max(0.0, timer.when - now)

    def end_term(self, term: "Term") -> None:
        """Cancel the timers that end with a term."""
        with self.lock:
            timers = list(map(self.armed.get, self.by_pid.get(term.holder.pid, ())))
        for timer in timers:
            if timer is not None and timer.term is term:
                self.cancel(timer.ref, timer.when)
                report_drop(term)

    def _compact(self) -> None:
        heap = self.heap
        size = len(heap)
        if size > 2 * len(self.armed) + MAX_CANCELLED_TIMERS:
            kept = [entry for entry in heap if entry[2] in self.armed]
            heapq.heapify(kept)
            # A signal handler may have armed a timer meanwhile. None can run between these lines.
            if not heap[size:]:
                self.heap = kept

    def read(self, ref: Ref, now: float) -> float | None:
        timer = self.armed.get(ref)
        return None if timer is None else max(0.0, timer.when - now)

    def has_pending(self, pid: Pid) -> bool:
        """Return whether user code has set a timer to a process that is not periodic."""
        with self.lock:
            timers = list(map(self.armed.get, self.by_pid.get(pid, ())))
        return any(one and one.setter is not None and one.period is None for one in timers)

    def forget(self, pid: Pid) -> None:
        if pid not in self.by_pid:
            return
        with self.lock:
            dropped = list(self.armed.pop(ref, None) for ref in self.by_pid.pop(pid, ()))
            self._compact()
        self.node.disposal.free(dropped)

    def fire(self, now: float) -> None:
        for timer in self.due(now):
            try:
                if timer.action is not None:
                    if timer.term is None or timer.term.is_valid():  # its leader may be busy
                        timer.action()
                elif timer.dest is not None:
                    periodic = timer.period is not None
                    self.node.delivery.put_message(
                        timer.dest, timer.message, timer.setter, periodic
                    )
            except BaseException as error:  # the other timers that are due must fire
                if ends_caller(error):
                    raise
                LOG.exception("%s: a timer failed", self.node.name)

    def due(self, now: float) -> list[Timer]:
        """Remove and return the timers that are due, in order; periodic ones stay armed."""
        found: list[Timer] = []
        again: list[Timer] = []
        with self.lock:
            while self.heap and self.heap[0][0] <= now:
                when, _, ref = heapq.heappop(self.heap)
                timer = self.armed.get(ref)
                if timer is None or timer.when != when:
                    continue
                found.append(timer)
                if timer.period is not None:
                    again.append(timer)
                    continue
                del self.armed[timer.ref]
                self._drop_owner(timer)
            for timer in again:
                timer.when += timer.period or 0.0
                heapq.heappush(self.heap, (timer.when, timer.ref.number, timer.ref))
        return found

    def _drop_owner(self, timer: Timer) -> None:
        if isinstance(timer.dest, Pid):
            owned = self.by_pid.get(timer.dest)
            if owned is not None:
                owned.pop(timer.ref, None)
                if not owned:
                    self.by_pid.pop(timer.dest, None)
