"""A term: the period in which a process has a unique role in the cluster, such as the leader's.

The *holder* has a cluster-wide name, has won an election or is the child of a supervisor that spans
nodes. This table says what belongs to its term. ``docs/one-job.md`` has the same rules for users.

| what the term's code starts | belongs to the term | when the term is over | see |
|---|---|---|---|
| a linked process: a *member* | until it is unlinked | it ends | ``admit`` |
| a tick | until it returns | no further tick begins | ``may_work`` |
| a loop of ``elected`` | for good | its timers and messages are dropped | ``term_loops.py`` |
| any other timer or message | never | it goes on | |
| a job of an executor | until it returns | it is fenced | ``add_job``, ``loans.py`` |
| an asyncio task | for good | it is fenced | ``origins.py`` |
| a thread of the term's start | for good | it is fenced | ``loans.py`` |
| any other thread | until its starter returns | it is fenced until then | ``loans.py`` |
| a worker of a pool | never | it goes on | ``_fence/hooks.py`` |

The term's start is ``elected``, and the ``init`` of an elected child. When a ``Leader`` is elected
again, the threads that ``elected`` has started work for the new term. Nothing else does.

A member remains one when its starter ends, and may hold a term of its own. Members end from the top
down: each gets its exit signal when its starter has ended, so supervisors stop their children in
the usual order. Members that are still alive after ``orphan_grace`` are killed.

If the holder ends with "normal", the tasks that its last callback has started get no exit signal,
and so have ``orphan_grace`` to finish. Older tasks do get the signal, because such a task may
implement a timeout that must not fire any more.

The successor waits until the code of the members has stopped and, unless the term is lost, for the
jobs. That takes at most ``orphan_grace``, or as long as the holder may linger (``phases.py``). In a
program's stop, jobs have until its deadline.
"""

import threading
from collections.abc import Callable, Iterator
from logging import WARNING
from math import inf
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from otpy._runtime._current import THREAD
from otpy._runtime._ending.deadline import WORK, StopTime
from otpy._runtime._ending.leftovers import Leftovers
from otpy._runtime._ending.origins import outwards
from otpy._runtime._ending.phases import runs_code
from otpy._runtime._watch.stalls import note_task
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process, behaviour_of
from otpy.terms._doubling import Doubling
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL, NORMAL, SHUTDOWN, is_demotion, is_shutdown, is_word
from otpy.terms.signals import DownSignal, ExitSignal, From, UnlinkSignal
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from concurrent.futures import Future

LOG = logger("otpy.process")
HAND_OVER_TIME = 5.0  # seconds in which a holder that has lost its term may clean up by itself
REACTION_TIME = 0.5  # seconds in which it must have ended its members if one of them blocks
KILL_TIME = 0.2  # the last seconds of ``orphan_grace``, in which killed members end
PAUSES = Doubling(0.001, 0.05)  # seconds between two checks of the members that end


class Term:
    """One term of a holder. Any thread may use it, so loops run over copies of its dicts."""

    __slots__ = (
        "earlier_threads",
        "elsewhere",
        "has_isolated_task",
        "has_lock",
        "holder",
        "is_done",
        "is_leased",
        "is_over",
        "is_released",
        "jobs",
        "last_tasks",
        "members",
        "name",
        "outer",
        "unfinished",
        "was_lost",
    )
    is_elected = False  # True for the term of a ``Leader``, or of a child with ``election=``
    is_leadership = False  # the same, but False for the term of ``election.once``
    fence: Any = None  # how a database can keep this term's code from committing after its end
    has_begun = True  # False until ``elected`` has returned
    has_node = True  # False for the copy that a job in a pool of OS processes works for
    leases_ticks = False  # True for a name under which servers tick in elected terms

    def __init__(self, holder: Process, name: Any, is_leased: bool = False) -> None:
        self.holder = holder
        self.name = name
        self.outer: Term | None = holder.term  # the term in which the holder works
        self.is_leased = is_leased  # True with a quorum or a store, where no two holders may work
        is_watched = is_leased and not holder.node.simulated
        self.earlier_threads = WeakSet(threading.enumerate()) if is_watched else None
        self.has_isolated_task = False  # it then ends a moment before its lease would expire
        self.has_lock = False  # True while a lock makes successors wait, even after a lost lease
        self.is_over = False
        self.was_lost = False  # ``is_lost()`` at the moment of its end
        self.is_released = False  # True once a successor no longer waits for it
        self.members: dict[Process, Process] = {}  # the starter of each member
        self.last_tasks: tuple[Pid, ...] = ()
        self.is_done = False  # True if the holder ends because it has no more work, as an idle key
        self.unfinished: dict[Process, None] = {}  # dead members whose code may still run
        self.elsewhere: dict[Pid, Process] = {}  # the owners of linked tasks on other nodes
        # The jobs of thread pools that are queued or running. An empty set would be much larger.
        self.jobs: dict[Future[Any], None] = {}
        if is_watched:
            holder.node.threads_beside[self] = WeakSet()

    # Each kind of term may override these.

    def is_valid(self) -> bool:
        """Return whether the holder may work now. It never waits."""
        return not self.is_over

    def is_lost(self) -> bool:
        """Return whether it has ended in such a way that a successor does not wait."""
        return False

    def has_rival(self) -> bool:
        """Return whether the node knows that another holder may be at work by now."""
        return self.is_lost() or is_demotion(self.holder.reason)

    def may_be_listener(self, proc: Process) -> bool:
        """Return whether a graceful stop may end the loop of a process that works in this term."""
        return True

    @property
    def latest(self) -> "Term":
        """The term for which a server works now, if it was started in this one."""
        return self

    def is_left_by(self, proc: Process) -> bool:
        """Return whether ``proc`` held this term, and has since become a follower."""
        return False

    def explain_crash(self, error: BaseException | None) -> str | None:
        """Return a line for the crash report of a process that works in this term, or None."""
        return None

    def lease_end(self) -> float:
        """Return when its lease expires, by the clock of leases; ``-inf`` once it is given up."""
        return inf

    def lease_margin(self) -> float:
        """Return the last seconds of its lease, in which a command is asked to stop."""
        return 0.0

    def check(self) -> None:
        """React to the news that the holder may have lost or regained its global name."""

    def trapped(self, signal: Exit) -> Any:
        """Return the item that enters the holder's mailbox for an exit signal that it traps."""
        return signal

    def code_is_over(self, dead: Process, server: object) -> None:
        """React to the end of a dead process's body, or of a call that it had offloaded.

        ``server`` is the loop that the body ran, if any.
        """

    # Members.

    def admit(self, starter: Process, proc: Process) -> None:
        """Add a process that ``starter``, which works in this term, starts with a link."""
        if not (self.is_over and starter is self.holder):
            proc.term = self
            self.members[proc] = starter
            if starter.server is not None and proc.server is None:
                note_task(starter, proc.pid)
        elif (outer := self.outer) is not None:
            outer.admit(starter, proc)

    def spare_last_tasks(self, server: Process) -> None:
        """Let the tasks of the present callback finish, because it stops its server normally."""
        # The holder for a child with ``election=`` is otpy's own, and ends as that child does.
        ends_term = server is self.holder or behaviour_of(self.holder).is_internal
        if ends_term and (timing := server.timing) is not None:
            tasks = (*self.last_tasks, *timing.tasks)
            self.last_tasks = tuple(pid for pid in tasks if pid in server.node.procs)

    def adopt(self, owner: Process, pid: Pid) -> None:
        """Add a supervised task to which its owner has linked."""
        proc = owner.node.procs.get(pid)
        if proc is not None:
            _release(proc)
            self.admit(owner, proc)
        elif not self.is_over:
            for other, its_owner in self.elsewhere.copy().items():
                if other not in (its_owner.links or ()):
                    self.elsewhere.pop(other, None)
            self.elsewhere[pid] = owner

    def unlinked(self, proc: Process, pid: Pid) -> None:
        """Release a member if ``proc`` has removed the link between it and its starter."""
        self.elsewhere.pop(pid, None)
        other = proc.node.procs.get(pid)
        if other is None or not other.alive:
            return
        for member, starter in ((proc, other), (other, proc)):
            if _starter_of(member) is starter:
                _release(member)

    def remove(self, dead: Process) -> None:
        """Forget a process of this term whose death is announced, unless its code still runs."""
        term = _joined_by(dead)
        if term is not None:
            if runs_code(dead):
                term.running()  # this drops the members that have finished
                term.unfinished[dead] = None
            term.members.pop(dead, None)

    def running(self) -> list[Process]:
        for proc in self.unfinished.copy():
            if not runs_code(proc):
                self.unfinished.pop(proc, None)
        return list(self.unfinished.copy())

    # Jobs.

    def add_job(self, future: "Future[Any]") -> None:
        """Keep the term until a job of a thread pool has finished, unless the term is lost."""
        if not (self.is_released or self.holder.node.simulated):
            jobs = self.jobs
            jobs[future] = None
            future.add_done_callback(lambda done: jobs.pop(done, None))

    def stop_time(self) -> StopTime | None:
        """Return the time of the program's stop, if that has begun."""
        node = self.holder.node
        above = [x if isinstance(x, Pid) else node.names.whereis(x) for x in self.holder.ancestors]
        return node.deadline.time_of(filter(None, above))

    @property
    def time_to_leave(self) -> float:
        """The seconds for which jobs may keep the holder lingering beyond ``orphan_grace``.

        During a stop this is infinite, because ``awaits_jobs`` enforces the deadline. If the holder
        gave up first, the node could stop before the unfinished jobs are reported.
        """
        return inf if self.jobs and self.stop_time() is not None else 0.0

    # The end.

    def held_by(self, proc: Process) -> "list[Term]":
        """Return the terms of which a process that works in this one is the holder."""
        return [term for term in outwards(self) if term.holder is proc]

    def close(self) -> bool:
        """Mark the term as over; return whether anything is left for ``end``."""
        if not self.is_over:
            self.was_lost = self.is_lost()
            self._watch_leftovers()
        self.is_over = True
        return bool(self.members or self.elsewhere or self.jobs or self.running())

    def _watch_leftovers(self) -> None:
        """Have a warning logged later if threads, asyncio tasks or timers outlive the term."""
        node = self.holder.node
        beside = node.threads_beside.pop(self, ())
        if self.was_lost and self.earlier_threads is not None:
            threads = [one for one in threading.enumerate() if one not in self.earlier_threads]
        elif self.is_leadership and not node.simulated:
            threads = []
        else:
            return
        Leftovers(self, threads, beside, grace=HAND_OVER_TIME + 2 * node.orphan_grace).watch()

    def stopper_of(self, dead: Process) -> From | None:
        """Return the call that stopped the holder, if its answer can wait until the members end."""
        caller = dead.handling
        if caller is None or not is_shutdown(dead.reason) or dead.runs_elsewhere():
            return None
        return None if dead.node.procs.get(caller.pid) in self.members else caller

    def is_finished(self) -> bool:
        """Return whether the holder has ended it by its own choice, as with ``Stop("normal")``."""
        return not self.was_lost and (self.is_done or is_word(self.holder.reason, NORMAL))

    def may_have_successor(self) -> bool:
        """Return whether another process may do the holder's work by now."""
        holder = self.holder
        has_ended = self.is_released or self.is_lost() or holder.pid not in holder.node.procs
        return has_ended and not self.has_lock

    def end(self, done: Callable[[], None]) -> None:
        """End the members; call ``done()`` on the kernel's thread when a successor may begin."""
        self.holder.node.kernel.post(None, _EndOfMembers(self, done).begin)

    def hurry(self) -> None:
        """End the members that block soon after a lost term, even if the holder is busy."""
        node = self.holder.node
        if not node.simulated:
            node.timers.call_later(REACTION_TIME, self._end_blocking_members)

    def _end_blocking_members(self) -> None:
        if not (self.holder.alive and self.members and self.has_rival()):
            return
        if not any(map(_blocks, self.nested_members())):
            self.hurry()
            return
        self.close()
        self.unlink_members()
        for proc, starter in self.members.copy().items():
            if starter is self.holder and proc.ending.phase == "running":
                _signal(starter, proc)
        # The others get their signals from their starters, which may hang.
        for proc in filter(_blocks, self.nested_members()):
            self.holder.node.interruptions.watch_asked(proc, self.holder.pid, None)

    def nested_members(self) -> Iterator[Process]:
        for proc in self.members.copy():
            yield proc
            for term in proc.term.held_by(proc) if proc.term is not None else ():
                yield from term.nested_members()

    def kill(self) -> None:
        """Kill the members, because their time has expired. The holder gets no exit signal."""
        self.close()
        living = [proc for proc in self.members.copy() if proc.alive]
        if living:
            pids = ", ".join(repr(proc.pid) for proc in living[:10])
            text = f"killed what still ran after the term of {shown(self.name)}: {pids}"
            self.holder.node.deadline.report_loss(LOG, text, WARNING)
        self.unlink_members()
        for proc in living:
            proc.submit(ExitSignal(self.holder.pid, proc.pid, KILL, False))

    def unlink_members(self) -> None:
        """Remove the holder's end of its links to the members, and end the tasks on other nodes."""
        holder = self.holder
        elsewhere, self.elsewhere = self.elsewhere, {}
        for pid in [*(proc.pid for proc in self.members.copy()), *elsewhere]:
            if pid in (holder.links or ()):
                holder.submit(UnlinkSignal(pid, holder.pid, 0))
        for pid, owner in elsewhere.items():
            holder.node.delivery.signal(ExitSignal(owner.pid, pid, SHUTDOWN, False))


def may_work(proc: Process) -> bool:
    return all(term.is_valid() for term in outwards(proc.term))


def has_lost_term(proc: Process) -> bool:
    return any(term.is_lost() for term in outwards(proc.term))


def has_lost_lease(proc: Process) -> bool:
    return any(term.is_leased and term.is_lost() for term in outwards(proc.term))


def is_task_stopped() -> bool:
    """Return whether this thread runs a plain function of a term that has been asked to end.

    Nothing can stop such a function but a lease that is no longer valid for it.
    """
    me = THREAD.proc
    if me is None or me.term is None or me.server is not None:
        return False
    return me.ending.reason is not None or not me.alive


def check_holder(proc: Process | None) -> None:
    """Let the terms of a process check whether it still has its global name."""
    if proc is not None and proc.alive and (innermost := proc.term) is not None:
        for term in innermost.held_by(proc):
            term.check()


def _blocks(proc: Process) -> bool:
    """Return whether a thread is at work outside otpy, and nobody has asked it to stop."""
    is_thread = proc.kind == "thread" and not behaviour_of(proc).is_internal
    return is_thread and proc.ending.phase == "running" and proc.runs_elsewhere()


def _has_leaving_os_process(proc: Process) -> bool:
    return (child := proc.os_process) is not None and child.time_to_leave > 0


def _joined_by(proc: Process) -> Term | None:
    return next((term for term in outwards(proc.term) if term.holder is not proc), None)


def _starter_of(proc: Process) -> Process | None:
    term = _joined_by(proc)
    return None if term is None else term.members.get(proc)


def _release(member: Process) -> None:
    """Take a process out of its term, together with the processes that it has started."""
    term, procs = _joined_by(member), member.node.procs
    if term is None:
        return
    leaving = [member]
    for proc in leaving:  # the loop appends to this list
        term.members.pop(proc, None)
        for inner in outwards(proc.term):
            if inner.outer is term:
                inner.outer = None
        if proc.term is term:
            proc.term = None
        linked = map(procs.get, list(proc.links or ()))
        leaving += [one for one in linked if one is not None and term.members.get(one) is proc]


class _EndOfMembers:
    """The end of the members of a term. It runs on the kernel's thread."""

    def __init__(self, term: Term, done: Callable[[], None]) -> None:
        self.term = term
        self.done = done
        self.node = term.holder.node
        self.deadline = self.node.clock.now() + self.node.orphan_grace
        self.pause = PAUSES.first
        self.signalled: set[Process] = set()

    def begin(self) -> None:
        """Notify the members of the holder's death, which all others learn only after their end."""
        term, holder = self.term, self.term.holder
        term.unlink_members()
        if term.is_finished():
            self.signalled.update(filter(None, map(self.node.procs.get, term.last_tasks)))
        if not holder.alive:
            for ref, (pid, _) in (holder.monitored_by or {}).copy().items():
                if self.node.procs.get(pid) in term.members:
                    self.node.delivery.signal(DownSignal(pid, ref, holder.reason))
        self.step()

    def step(self) -> None:
        """Signal the members whose turn has come, and finish if none is left."""
        term, node, holder = self.term, self.node, self.term.holder
        for proc, starter in term.members.copy().items():
            if proc not in self.signalled and (starter is holder or not starter.alive):
                self.signalled.add(proc)
                _signal(starter, proc)
        now = node.clock.now()
        if now >= self.deadline - min(KILL_TIME, node.orphan_grace / 2):
            term.kill()
        left = [*term.members.copy(), *term.running()]
        # A holder that its supervisor shuts down lingers for its ``shutdown`` time, too. And unlike
        # a thread, an OS process is worth waiting for, because it is killed when its time is up.
        has_time = now < self.deadline or holder.ending.work is not None
        awaits_members = left and (has_time or any(map(_has_leaving_os_process, left)))
        if self.awaits_jobs(has_time) or awaits_members:
            node.timers.call_later(self.pause, self.step)
            self.pause = PAUSES.after(self.pause)
            return
        for proc in term.running():
            if proc.part_of is None:  # else the holder has reported it
                node.orphans.names_released(holder.pid, proc.offload_tag or proc.pid, [term.name])
        term.is_released = True
        self.done()

    def awaits_jobs(self, has_time: bool) -> bool:
        """Return whether to go on waiting for jobs. Report those whose time is over."""
        term, count = self.term, len(self.term.jobs)
        if count and not (term.was_lost or term.is_lost()):
            stop = term.stop_time()
            if has_time if stop is None else self.node.clock.now() < stop.end_of(WORK):
                return True
            jobs = "1 job" if count == 1 else f"{count} jobs"
            text = (
                f"the term of {shown(term.name)} ends before {jobs} that it gave to a thread pool"
            )
            self.node.deadline.report_loss(LOG, f"{text} could finish", WARNING)
        term.jobs.clear()
        return False


def _signal(starter: Process, proc: Process) -> None:
    """End a member by its starter's exit signal, or by "shutdown" if that would not do it."""
    server, node = proc.server, proc.node
    obeys = server is not None and (proc.trap_exit or server.ends_in_order(starter.pid))
    if proc.trap_exit or obeys:
        node.interruptions.watch_asked(proc, starter.pid, node.orphan_grace)
    if not starter.alive and (obeys or not is_word(starter.reason, NORMAL)):
        proc.submit(ExitSignal(starter.pid, proc.pid, starter.reason, True))
    elif server is not None:
        proc.shut_down(starter.pid, node.orphan_grace)
    else:
        proc.submit(ExitSignal(starter.pid, proc.pid, SHUTDOWN, False))
