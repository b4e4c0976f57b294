"""Finds stopping children that wait for an answer which will not come, and ends those waits.

A shutdown lets a callback wait for its answer, but a supervisor answers no call while it stops a
child. So the node searches at intervals while children are stopping. It begins at each process that
waits for an end, and follows the calls and tasks of this node backwards. Calls themselves record
nothing for the search, and so are not slowed down.

A child that is part of a cycle of waits ends at once, as it would in OTP. Some children, such as
servers that trap exits, are never interrupted by a shutdown. The call of such a child fails with
"shutdown" instead, but only if no timeout will break the cycle.
"""

from collections.abc import Generator, Iterator
from contextlib import contextmanager
from functools import partial
from logging import WARNING
from math import inf
from threading import Thread, current_thread
from typing import TYPE_CHECKING

from otpy._runtime._ending.deadline import ChildTime
from otpy._runtime._ending.overdue_waits import OverdueWaits
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import queued
from otpy._runtime.process_state import (
    ANY,
    REPLY,
    Call,
    CutShort,
    From,
    Process,
    System,
    behaviour_of,
)
from otpy._runtime.reports import called
from otpy._runtime.threads import ThreadProcess
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.signals import ReplySignal

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.supervisor")
FIRST_PAUSE = 0.005  # seconds from the start of a shutdown until the first search
PAUSE_SHARE = 0.2  # later pauses are this share of the time since the latest shutdown began
PAUSE_PER_CHILD = 0.0002  # seconds, because each search visits all children that are stopping
# The searches end this many seconds after the latest shutdown began, because a timer that repeats
# forever would hide that a simulation is stuck.
LAST_SEARCH = 86_400.0
SAME_STOP_PAUSE = 1.0  # seconds between two shutdowns after which the second begins a new stop

Waiter = tuple[Process, From | None]  # with the call in which it waits, if it is one


class Deadlocks:
    """The stopping children of a node. The search runs on the kernel scheduler's thread."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self._helped: dict[Thread | None, tuple[Process, int]] = {}  # with the tag of its wait
        self._stoppers: dict[Pid, Pid] = {}  # by child
        self._awaited_ends: dict[Pid, Pid | None] = {}  # by caller
        self._times: dict[Pid, ChildTime] = {}  # by child
        self._overdue = OverdueWaits(node)
        self._searched = 0.0
        self._latest = 0.0
        self._timer: tuple[float, Ref] | None = None

    def watch(self, child: Pid, stopper: Pid, seconds: float | None) -> None:
        """Note that ``stopper`` has shut a child down and waits for its end; from any thread."""
        self.node.kernel.post(None, partial(self._watch, child, stopper, seconds))

    @contextmanager
    def awaiting_end(self, me: Process, pid: Pid | None) -> Generator[None]:
        """Mark a call that a third process answers when ``pid`` and its subtree have ended."""
        self._awaited_ends[me.pid] = pid
        try:
            yield
        finally:
            self._awaited_ends.pop(me.pid, None)

    @contextmanager
    def working_for(self, proc: Process) -> Generator[None]:
        """Mark the work of a pool thread as that for which ``proc`` waits."""
        thread = current_thread()
        self._helped[thread] = proc, proc.offload_tag
        try:
            yield
        finally:
            self._helped.pop(thread, None)

    def thread_working_for(self, proc: Process) -> Thread | None:
        helpers = self._helped.copy().items()
        return next((thread for thread, (helped, _) in helpers if helped is proc), None)

    def _watch(self, child: Pid, stopper: Pid, seconds: float | None) -> None:
        if child in self.node.procs:
            self._stoppers[child] = stopper
            self._times[child] = self.node.deadline.time_for_child(stopper, seconds)
            self._latest = self.node.clock.now()
            if self._timer is None and self._latest - self._searched > SAME_STOP_PAUSE:
                self._overdue.forget()
            self._search_by(self._latest + self._least_pause())

    def _least_pause(self) -> float:
        return max(FIRST_PAUSE, PAUSE_PER_CHILD * len(self._stoppers))

    def _search_by(self, when: float) -> None:
        if self._timer is not None:
            if self._timer[0] <= when:
                return
            self.node.timers.cancel(self._timer[1], when)
        self._timer = when, self.node.new_ref()
        self.node.timers.arm(*self._timer, None, action=self._search)

    def _search(self) -> None:
        procs, now = self.node.procs, self.node.clock.now()
        self._timer = None
        self._searched = now
        self._stoppers = {child: by for child, by in self._stoppers.items() if child in procs}
        self._times = {child: self._times[child] for child in self._stoppers}
        if self._stoppers and now - self._latest < LAST_SEARCH:
            self._search_by(now + max(self._least_pause(), PAUSE_SHARE * (now - self._latest)))
        for pid in dict.fromkeys(self._stoppers.values()):
            if (stopper := procs.get(pid)) is not None and stopper.waiting >= ANY:
                self._end_cycles(stopper, None)
        for pid in list(self._awaited_ends):
            if (caller := procs.get(pid)) is not None and caller.waiting == REPLY:
                self._end_cycles(caller, From(pid, caller.call_tag, pid))
        children = [(one, time) for pid, time in self._times.items() if (one := procs.get(pid))]
        if (due := self._overdue.end(children)) < inf:
            self._search_by(max(due, now + self._least_pause()))

    def _end_cycles(self, root: Process, own_call: From | None) -> None:
        """End the waits of the children that ``root`` both holds up and waits for."""
        cut: set[Process] = set()
        for child, call in self._all_waiters(root, own_call, forever=False).items():
            if _may_be_interrupted(child) and self._awaits_end(root, child):
                cut.add(child)
                _report(child, root, call, "ends without finishing its callback")
                child.submit(CutShort(child.pid))
        if own_call is not None and root.deadline is not None:
            return
        for child, call in self._all_waiters(root, own_call, forever=True).items():
            is_cut = child in cut or _may_be_interrupted(child)
            if call and not is_cut and self._awaits_end(root, child):
                _report(child, root, call, 'gets the error "shutdown" instead of an answer')
                self.node.delivery.emit([ReplySignal(call.pid, call.ref, False, SHUTDOWN)])

    def _awaits_end(self, root: Process, child: Process) -> bool:
        """Return whether ``root`` waits for the end of a stopping child, or of an ancestor."""
        if child.pid not in self._stoppers or not child.is_for_answer(child.waiting):
            return False
        awaited = self._awaited_ends.get(root.pid)
        pids = (proc.pid for proc in self.node.deadline.ancestry(child.pid))
        return any(pid == awaited or self._stoppers.get(pid) == root.pid for pid in pids)

    def _all_waiters(
        self, root: Process, own_call: From | None, forever: bool
    ) -> dict[Process, From | None]:
        """Return the processes that wait for ``root``, each with the first call on the way to it.

        With ``forever``, waits that have a timeout are left out.
        """
        found, left = {root: own_call}, [root]
        while left:
            proc = left.pop()
            for waiter, call in self.waiters(proc):
                if waiter.alive and waiter not in found and not (forever and waiter.deadline):
                    found[waiter] = call or found[proc]
                    left.append(waiter)
        return found

    def waiters(self, proc: Process, with_overdue: bool = False) -> Iterator[Waiter]:
        """Yield the processes that cannot go on until ``proc`` does; from any thread.

        With ``with_overdue``, a call still counts if its timeout has just woken the caller.
        """
        procs = self.node.procs
        calls = [one.from_ for one in queued(proc) if issubclass(type(one), (Call, System))]
        if proc.is_for_answer(proc.waiting) or (with_overdue and proc.call_tag):
            calls += proc.taken_calls()
        elif (handling := proc.handling) is not None:  # a pool that stops answers deferred calls
            calls.append(handling)
        for ref, (pid, _) in (proc.monitored_by or {}).copy().items():
            if (owner := procs.get(pid)) is None:
                continue
            if owner.waiting and ref in (owner.awaited or ()):
                yield owner, None
            else:  # the consumer of a stream calls the process that monitors the tasks for it
                calls += [one for one in owner.taken_calls() if proc.callers[:1] == (one.pid,)]
        for call in calls:
            caller = procs.get(call.pid)
            if caller is None or not (caller.waiting or with_overdue) or not call.tag:
                continue
            if caller.call_tag == call.tag or call.ref in (caller.awaited or ()):
                yield caller, call
        if isinstance(proc, ThreadProcess):
            helped, tag = self._helped.get(proc.thread, (None, 0))
            if helped is not None and helped.waiting and helped.call_tag == tag:
                yield helped, None
        if proc.pid in self._stoppers:
            stopper = procs.get(self._stoppers[proc.pid])
            if stopper is not None and stopper.waiting >= ANY:
                yield stopper, None


def _report(child: Process, root: Process, call: From | None, outcome: str) -> None:
    if child is not root and call != root.handling:
        why = f"it waits for {called(root)}, which waits for it to stop"
        child.node.deadline.report_loss(LOG, f"{called(child)} {outcome}, because {why}", WARNING)


def _may_be_interrupted(proc: Process) -> bool:
    """Return whether a process has a pending shutdown that may interrupt a ``receive``."""
    is_pending = proc.ending.reason is not None or behaviour_of(proc).end_of_pauses() is not None
    return proc.ending.phase == "asked" and is_pending and not proc.trap_exit
