"""The time that a supervisor gives its children to stop, within the deadline of the program.

A child normally gets its full ``shutdown`` time. It is killed earlier only if it would use up the
time reserved for another process (``_runtime/_ending/deadline.py``). A supervisor that is stopping
its own children is not killed early, so a deep tree gets as much time as a flat one.
"""

from contextlib import suppress
from math import inf
from typing import Any

from otpy import process
from otpy._behaviours._machines.supervision import Child, Dynamic, Restarts
from otpy._behaviours._server_loop import Loop
from otpy._behaviours.child_spec import ElectedSpec
from otpy._runtime._ending.deadline import ALL, SAVING, WORK
from otpy._runtime.logger import Logger, logger
from otpy._runtime.mailbox import count_messages, dropped_text
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process, behaviour_of
from otpy._runtime.reports import code_of, function_name, shown_process
from otpy.terms.errors import ReceiveTimeout
from otpy.terms.messages import Down
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL
from otpy.terms.texts import shown

LOG = logger("otpy.supervisor")
CHECK_INTERVAL = 0.02  # seconds between two checks of children that are in the reserve


class StopLimits:
    def __init__(self, me: Process) -> None:
        self.pid, self.node, self.deadline = me.pid, me.node, me.node.deadline
        self.began = me.node.clock.now()
        self.work_ends = self.saving_ends = inf
        self.killed: set[Pid] = set()
        if self.deadline.keep(me.pid) and self.deadline.is_reserve_needed():
            self.work_ends = self.deadline.end_of(WORK, me.pid)
            self.saving_ends = self.deadline.end_of(SAVING, me.pid)

    def shut_down(self, child: Child) -> float:
        """Ask a child to stop; return the seconds after which the caller must call ``kill``."""
        pid, seconds = child.pid, child.spec.shutdown_timeout
        assert pid is not None
        if seconds == 0.0:
            process.exit(pid, KILL)
            return inf
        if self.work_ends < inf and seconds and _takes_all_time(self.node.procs.get(pid), child):
            self.deadline.pass_on(self.pid, pid)
            process._shut_down(pid, max(0.0, self.deadline.end_of(ALL, pid) - self.began))
            return inf
        self.deadline.pass_on(self.pid, pid, seconds)
        process._shut_down(pid, seconds)
        return inf if seconds is None else seconds

    def next_check(self) -> float:
        """Return when to call ``check`` for the children that have not ended by then."""
        return max(self.work_ends, self.node.clock.now() + CHECK_INTERVAL)

    def check(self, child: Child) -> bool:
        """Kill a child that uses up the reserve; return whether to go on waiting for its ``Down``.

        That message may be seconds late if the code of a killed child runs on.
        """
        pid, now = child.pid, self.node.clock.now()
        assert pid is not None
        if pid in self.killed or self._has_ended(pid):
            return False
        is_late = (
            now >= self.saving_ends or not behaviour_of(self.node.procs.get(pid)).needs_reserve
        )
        if is_late and pid not in self.deadline.kept_by:
            self.kill(child, f"{now - self.began:.1f} s, because the program's time ran out")
        return True

    def _has_ended(self, pid: Pid) -> bool:
        proc = self.node.procs.get(pid)
        return self.node.is_here(pid) and (proc is None or not proc.alive)

    def kill(self, child: Child, after: str | None = None) -> None:
        """Kill a child whose time is over. In the stop of a program, that is a loss."""
        pid = child.pid
        assert pid is not None
        proc = self.node.procs.get(pid)
        is_loss = pid not in self.killed and not self._has_ended(pid)
        dropped = dropped_text(count_messages(proc))
        verb = "killed" if is_killable(proc) else "gave up on"
        self.killed.add(pid)
        process.exit(pid, KILL)
        if is_loss and self.deadline.applies_to(self.pid):
            runs = "" if proc is None else f" ({code_of(proc)})"
            after = after or f"{child.spec.shutdown_timeout:g} s, its own limit"
            text = f"{verb} {shown_child(child.id)}{runs} after {after}{dropped}"
            self.deadline.report_loss(LOG, text, killed=pid)


def is_killable(proc: Process | None) -> bool:
    """Return False if a kill of a process would leave one of its OS processes running."""
    os_process = None if proc is None else proc.os_process
    return os_process is None or os_process.is_killable()


def _takes_all_time(proc: Process | None, child: Child) -> bool:
    """Return whether the deadline replaces the ``shutdown`` of a child, which is only a default."""
    if isinstance(child.spec, ElectedSpec):
        return True  # the candidate applies the limit to the child below it
    loop = behaviour_of(proc)
    # The comparison is by identity, because an equal number from the user is a limit.
    return loop.needs_reserve and child.spec.shutdown is loop.module._otpy_default_shutdown


def await_ends(monitors: dict[Ref, Pid], seconds: float) -> bool:
    """Remove processes from ``monitors`` as they end; return whether all have ended in time."""
    until = process.monotonic_time() + seconds
    with suppress(ReceiveTimeout):
        while monitors:
            left = max(0.0, until - process.monotonic_time())
            down = process.receive(Down, where=lambda one: one.ref in monitors, timeout=left)
            del monitors[down.ref]
    return not monitors


def report_late(node: Node, supervisor: Pid, log: Logger, text: str) -> None:
    """Log which process is holding up a tree's stop, and that the tree has missed its deadline."""
    if (proc := awaited(node, supervisor)) is not None:
        dropped = dropped_text(count_messages(proc))
        fate = "killed" if is_killable(proc) else "given up"
        cause = f"{shown_process(proc)} has held up the stop, and is {fate}{dropped}"
        node.deadline.report_loss(LOG, cause, killed=proc.pid)
    node.deadline.report_loss(log, text, killed=supervisor)


def in_init(node: Node) -> list[Process]:
    """Return the processes that still run their ``init``, without supervisors that wait for one."""
    starters = {
        proc: starter.pid
        for proc in list(node.procs.values())
        if (starter := behaviour_of(proc).starter) is not None
    }
    return [proc for proc in starters if proc.pid not in starters.values()]


def awaited(node: Node, supervisor: Pid) -> Process | None:
    """Return the process that a stopping tree waits for, or None if that is not known.

    Supervisors stop their latest child first, so it is the last one that is still there.
    """
    proc = node.procs.get(supervisor)
    while proc is not None:
        state: object = loop.state if isinstance(loop := proc.server, Loop) else None
        if proc.server is None and proc.fn is None:
            return None  # it has ended, and lingers for the code of others
        if isinstance(state, Child):  # the process is the candidate for a child with ``election=``
            proc = None if state.pid is None else node.procs.get(state.pid)
            continue
        if not isinstance(state, Restarts):
            return None if isinstance(state, Dynamic) or proc.pid == supervisor else proc
        pids = [child.pid for child in list(state.children.values())]
        children = [node.procs.get(pid) for pid in pids if pid is not None]
        proc = next((child for child in reversed(children) if child is not None), None)
    return None


def shown_child(child: Any) -> str:
    """Return the text for a child: its id, which is its class if it was given none."""
    return f"child {function_name(child) if isinstance(child, type) else shown(child)}"
