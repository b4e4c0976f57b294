"""The messages that a behaviour still handles after it has lost a lease, and before it stops.

Its successor may work already. So it gets only the ``Exit`` that reports the loss, and what the
handler of that sends to the process itself, at once or by a timer. All other messages are held
back, also those that were queued before the ``Exit``.

After a freeze, a behaviour may run before the process that sends that ``Exit``. So it reads its
lease before each callback, and *presumes* the loss until the signal comes. Meanwhile it still
answers the calls of its own term, such as those of ``surrendered``.
"""

from typing import Any

from otpy._behaviours._singleton.name_term import NAME_LOST, NameTerm
from otpy._runtime._ending.origins import outwards
from otpy._runtime._ending.term import Term
from otpy._runtime.limits import limit_of
from otpy._runtime.process_state import Call, From, Process, System
from otpy._runtime.scheduler import TIMED_OUT
from otpy.terms.messages import Exit

RECHECK_TIME = 0.25  # seconds after which a presumed loss is checked again


def works_under_lease(proc: Process) -> bool:
    """Return whether a process must stop with a lease. A ``Leader`` outlives its own."""
    return any(_binds(term, proc) for term in outwards(proc.term))


def _binds(term: Term, proc: Process) -> bool:
    if isinstance(term, NameTerm):
        return term.is_leased and term.stands_by
    return term.is_leased and term.is_leadership and term.holder is not proc


def presumed_loss(proc: Process) -> "LostLease | None":
    """Return a filter if a lease has lapsed, so that a successor may be at work."""
    for term in outwards(proc.term):
        if term.is_valid() or not _binds(term, proc):
            continue
        if term.has_rival() or not (term.is_over or term.is_elected):
            return LostLease(proc, None, lapsed=term)
    return None


class LostLease:
    """The filter of one behaviour's mailbox. ``notice`` is the ``Exit``, if a callback gets one."""

    def __init__(self, proc: Process, notice: Exit | None, lapsed: Term | None = None) -> None:
        self.proc = proc
        self.notice = notice
        self.lapsed = lapsed  # the term whose loss is presumed; None once it has been signalled
        self.holds_continue = False  # True if ``handle_continue`` must run before any message
        self.own_items: list[Any] | None = None  # None until the handler of the notice begins

    @property
    def is_noticed(self) -> bool:
        """True once the callbacks that run are those of the hand-over."""
        return self.own_items is not None

    def check_later(self) -> None:
        """Have the behaviour read its lease again, because it may regain or leave the term."""
        pid, node = self.proc.pid, self.proc.node
        request = System(From(pid, 0, pid), NAME_LOST, None)
        node.timers.arm(node.clock.now() + RECHECK_TIME, node.new_ref(), pid, request)

    def admits(self, item: Any) -> bool:
        if self.lapsed is not None and isinstance(item, Call) and not self.holds_continue:
            caller = self.proc.node.procs.get(item.from_.pid)
            return caller is not None and self.lapsed in outwards(caller.term)
        if self.own_items is None:
            if self.notice is None or item is not self.notice:
                return False
            # The handler may also return a ``timeout=``.
            self.own_items = limit_of(self.proc).own_items = [TIMED_OUT]
            return True
        self.stop_recording()
        for index, own in enumerate(self.own_items):
            if own is item:
                del self.own_items[index]
                return True
        return False

    def stop_recording(self) -> None:
        """Note that the handler of the notice has returned."""
        if self.proc.limit is not None:
            self.proc.limit.own_items = None
