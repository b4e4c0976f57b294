"""The record of an *ending* process: one that is dead or asked to stop, but whose code may run.

| phase     | the process                                            | next                       |
|-----------|--------------------------------------------------------|----------------------------|
| running   | lives, and nobody has asked it to stop                 | asked, lingering, ended    |
| asked     | is being shut down, and may finish its callback        | any later phase            |
| answering | the same, even in a ``sleep``: see ``may_leave_in``    | any later phase            |
| overdue   | has used up its time, and leaves its present wait      | asked, lingering, ended    |
| spared    | lingers for its time to stop, plus ``orphan_grace``    | lingering (a kill), ended  |
| lingering | lingers for ``orphan_grace`` at most                   | ended                      |
| ended     | is gone: its names are free, and its links have fired  |                            |

A process *lingers* if it has a name in the cluster or holds a term, and dies while code still runs
for it. It is dead, but its names stay taken, and its links and monitors wait. That code is its own,
or that of the processes, pool calls and OS processes that end with it. A lingering process has its
own timer, because its supervisor may have no limit, or may be killed while it waits.
"""

from collections.abc import Sequence
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Literal, cast

import msgspec

from otpy._system.thread_locks import RLock
from otpy.terms.pid import Pid
from otpy.terms.reasons import NORMAL, is_word
from otpy.terms.signals import ExitSignal, Signal

if TYPE_CHECKING:
    from otpy._runtime.process_state import Process

SPARED_TIME = 5.0  # seconds for which a process is spared if nothing limits its time to stop


class Ending(msgspec.Struct, frozen=True):
    """The phase that a process has reached on its way to ending.

    The object is immutable, so any thread may read it. Only the thread that owns the process's
    record may replace it.
    """

    phase: Literal["running", "asked", "answering", "overdue", "spared", "lingering", "ended"]
    # The reason with which the process exits after its current callback. This is None if the
    # behaviour's loop ends the process itself.
    reason: Any = None
    work: "LingeringWork | None" = None  # the code that still runs while the process lingers

    @property
    def is_awaited(self) -> bool:
        """True if a supervisor waits for the process to end, and will kill it if it is late."""
        return self.phase in ("asked", "answering", "overdue", "spared")

    def exit_reason(self, reason: Any) -> Any:
        """Return the final exit reason. The reason of a pending shutdown replaces "normal"."""
        return self.reason if self.reason is not None and is_word(reason, NORMAL) else reason


NOT_ENDING = Ending("running")
ENDED = Ending("ended")


def runs_code(dead: "Process") -> bool:
    """Return whether code still runs for a dead process, not counting a thread that it borrowed."""
    runs = dead.offload_tag != 0 or (not dead.body_over and dead.has_body)
    return runs and not dead.node.simulated


class WorkOver(msgspec.Struct, frozen=True, gc=False):
    """The signal to a lingering process that no code runs for it any more."""

    dest: Pid


class LingeringWork:
    """The processes and pool calls whose code still runs for one dead process, the holder."""

    __slots__ = ("_entries", "_lock", "holder", "names")

    def __init__(self, holder: "Process", names: Sequence[Any] = ()) -> None:
        self.holder = holder
        self.names = list(names)  # the cluster-wide names that stay taken until the work ends
        self._lock = RLock()  # a leaf: no other lock is taken under it
        self._entries: set[Any] = set()

    def __bool__(self) -> bool:
        return bool(self._entries)

    def left(self) -> list[Any]:
        with self._lock:
            return list(self._entries)

    def add(self, entry: Any) -> None:
        """Add a term, a pool call by its number, or the holder itself by its pid."""
        with self._lock:
            self._entries.add(entry)

    def add_process(self, proc: "Process") -> None:
        """Add a process that ends with the holder, or an orphan that descends from the holder."""
        self.add(proc.pid)
        proc.part_of = self
        if (child := proc.os_process) is not None:
            child.hold_up(self)
        # The process may have finished meanwhile. It sets ``body_over`` before it reads
        # ``part_of``, so either the process or this check removes the entry.
        if proc.body_over:
            self.discard(proc.pid)

    def discard(self, entry: Any) -> bool:
        """Remove an entry; return whether it was the last one."""
        with self._lock:
            if entry not in self._entries:
                return False
            self._entries.discard(entry)
            return not self._entries

    def over(self, entry: Any) -> None:
        """Remove an entry, and notify the holder if it was the last one.

        The caller must not hold any process's lock.
        """
        if self.discard(entry):
            self.holder.submit(WorkOver(self.holder.pid))

    def add_dependents(self, dead: "Process", effects: list[Signal]) -> None:
        """Add the orphans that descend from ``dead``, and the linked processes that die with it.

        The exit signals for the linked processes are appended to ``effects`` now, although the
        death itself is announced later.
        """
        links = dead.links or {}
        for proc in filter(None, map(dead.node.procs.get, list(links))):
            if proc.sched is None and has_started(dead, proc) and _ends_with(proc, dead):
                self.add_process(proc)
                del links[proc.pid]
                effects.append(ExitSignal(dead.pid, proc.pid, dead.reason, True))
        for orphan in list(dead.node.orphans.values()):
            if dead.pid in orphan.ancestors:
                self.add_process(orphan)

    def begin_grace(self, delay: float = 0.0) -> None:
        """Give up waiting for the code when ``delay`` and then ``orphan_grace`` have passed."""
        node = self.holder.node
        due = node.clock.now() + delay + node.orphan_grace
        node.timers.arm(due, node.new_ref(), self.holder.pid, action=self._grace_over)

    def _grace_over(self) -> None:
        if any(getattr(entry, "time_to_leave", 0) for entry in self.left()):
            # An OS process still has time left to stop. Keep waiting, because unlike a thread, it
            # can be killed when that time is up. The jobs of a term have a limit of their own, too.
            self.begin_grace()
        elif self.holder.sched is not None:
            self.holder.sched.post(None, self._give_up)
        else:
            self._give_up()

    def _give_up(self) -> None:
        """Announce the death although code still runs, and report that code."""
        holder, node = self.holder, self.holder.node
        with holder.owned:
            if holder.ending.work is None:
                return
            effects = holder.announce()
        for entry in self.left():
            node.orphans.names_released(holder.pid, entry, self.names)
        if holder.sched is None:
            node.delivery.emit_after_sends(cast("Any", holder), effects)
        else:
            node.delivery.emit(effects)


def linger(dead: "Process", effects: list[Signal], is_kill: bool) -> bool:
    """Delay the announcement of a death if necessary; return whether the process now lingers.

    A process without cluster-wide names may be dying along with another process that lingers. That
    other process then also waits for this process's code.
    """
    # Code that is waiting inside otpy does not count as running, because it will only unwind.
    is_running = dead.runs_elsewhere()
    pool_call = dead.offload_tag if dead.offload_tag == dead.call_tag else 0
    may_have_work = is_running or pool_call or dead.links or dead.node.orphans
    names = dead.node.cluster_names(dead.pid) if may_have_work else []
    innermost = dead.term
    terms = [one for one in innermost.held_by(dead) if one.close()] if innermost else ()
    if terms and not names:
        names = [term.name for term in terms]
    own = LingeringWork(dead, names) if names else None
    work = dead.part_of if own is None else own
    if work is not None:
        if not dead.node.simulated:
            work.add_dependents(dead, effects)
        if pool_call:
            work.add(pool_call)
    if own is not None:
        if is_running:
            own.add(dead.pid)
        for term in terms:
            own.add(term)
    if (child := dead.os_process) is not None:
        own = own or LingeringWork(dead)
        child.leave()
        child.hold_up(own)
    if not own:  # there is no running code that this process has to wait for
        return False
    is_spared = dead.ending.is_awaited and not is_kill
    dead.ending = Ending("spared" if is_spared else "lingering", dead.ending.reason, own)
    for term in terms:
        term.end(partial(own.over, term))
    own.begin_grace(_time_to_stop(dead) if is_spared else 0.0)
    return True


def _time_to_stop(dead: "Process") -> float:
    """Return the seconds until a process's ``shutdown`` time or a stop's deadline is over."""
    stop = dead.node.deadline.time_of([dead.pid])
    until = min(dead.leave_by, inf if stop is None else stop.until)
    return SPARED_TIME if until == inf else max(0.0, until - dead.node.clock.now())


def _ends_with(proc: "Process", dead: "Process") -> bool:
    in_order = (server := proc.server) is not None and server.ends_in_order(dead.pid)
    return in_order or not (proc.trap_exit or is_word(dead.reason, NORMAL))


def has_started(by: "Process", proc: "Process") -> bool:
    """Return whether ``by`` has started ``proc``, directly or through a task supervisor."""
    return proc.ancestors[:1] in ((by.pid,), (by.name,)) or proc.callers[:1] == (by.pid,)
