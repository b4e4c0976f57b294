"""The supervisor of one child of a horde.

Each child has a runner of its own. So a slow or hanging start delays no other child, and a child
that crashes too often is given up alone. The runner reports to the horde's server, its parent, what
becomes of the child.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Literal

from otpy import process, sys
from otpy.behaviours._children import (
    ended_badly,
    failure_reason,
    note_end,
    report,
    start,
    stop_children,
)
from otpy.behaviours._internal_server import InternalServer
from otpy.behaviours._machines.supervision import Child, admit, is_demotion, wants_restart
from otpy.behaviours.child_spec import ChildSpec
from otpy.behaviours.results import Ok, Stop
from otpy.dynamic_supervisor import ID
from otpy.horde._registry_server import Registries
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.reports import shown_reason
from otpy.terms.errors import CallExit, CallTimeout, ReceiveTimeout
from otpy.terms.messages import Down, Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL, NORMAL
from otpy.terms.values import is_hashable

LOG = logger("otpy.supervisor")
HANDED_OVER = "$handed_over"  # the key of a hand-off in the runner's process dictionary
RETRY_PAUSE = 0.1  # seconds between attempts to start a child whose name another process holds
ANSWER_TIMEOUT = 5.0  # seconds in which a child that is to move must have finished a callback
Outcome = Literal["started", "restarting", "finished", "failed", "gave_up", "stays", "moved"]


@dataclass(frozen=True, slots=True)
class Report:
    """A message of a runner to its parent. ``value`` is a pid, a reason or a hand-off."""

    key: Any
    outcome: Outcome
    value: Any = None


@dataclass(slots=True)
class Running:
    """The state of a runner. ``again`` is True for a child that ran before, on any node."""

    parent: Pid
    key: Any
    child: Child
    again: bool
    max_restarts: int
    max_seconds: float
    recent: deque[float] = field(default_factory=deque[float])

    def report(self, outcome: Outcome, value: Any = None) -> None:
        """Report to the parent what has become of the child."""
        process.send(self.parent, Report(self.key, outcome, value))


class Runner(InternalServer[Running]):
    """A runner. Its name in reports is that of the horde."""

    _otpy_kind = "pooled"
    supervises = True
    log = LOG
    title = "Horde.DynamicSupervisor"

    def children(self, state: Running) -> list[Child]:
        return [state.child]

    def init(self, arg: dict[str, Any]) -> Any:
        process.flag(trap_exit=True)
        spec: ChildSpec = arg["spec"]
        process.put(HANDED_OVER, arg["handed_over"])
        child = Child(spec.id if is_hashable(spec.id) else ID, spec.restart, spec=spec)
        limits = arg["max_restarts"], arg["max_seconds"]
        return Ok(
            Running(arg["parent"], arg["key"], child, arg["again"], *limits), continue_="start"
        )

    def handle_continue(self, continue_arg: Any, state: Running) -> Any:
        return self._start(state)

    def handle_info(self, message: Any, state: Running) -> Any:
        match message:
            case (str("$again"),):
                if state.child.pid is not None:
                    return None
                state.report("restarting")
                return self._start(state)
            case (str("$move"), bool() as may_stay):
                if may_stay and not self._may_move(state):
                    state.report("stays")
                    return None
                handed_over = self._ask_child(state, "hand_off")
                self._stop_child(state)
                state.report("moved", handed_over)  # the successor starts now
                return Stop(NORMAL)
            case Exit(Pid() as pid, reason) if pid == state.child.pid:
                state.child.pid = None
                note_end(state.child, reason)
                if ended_badly(state.child, reason):
                    report(state.child, "child_terminated", reason, "terminated")
                if is_demotion(reason) and state.child.restart != "temporary":
                    process.send_after(process.self_pid(), ("$again",), RETRY_PAUSE)
                    return None
                if wants_restart(state.child.restart, reason):
                    return self._retry(state, reason)
                state.report("finished")
                return Stop(NORMAL)
            case Exit():
                return None
            case _:
                return super().handle_info(message, state)

    def _start(self, state: Running) -> Any:
        ok, value = start(state.child)
        if ok and value[0] is not None:
            state.child.pid = value[0]
            state.again = True
            process.delete(HANDED_OVER)
            current().node.own(Registries).sync()  # so that names arrive before the pid does
            state.report("started", value[0])
            return None
        if ok:
            state.report("finished")
            return Stop(NORMAL)
        reason = failure_reason(value)
        if not state.again:
            state.report("failed", reason)
            return Stop(NORMAL)
        if isinstance(reason, tuple) and reason and reason[0] == "already_started":
            # The other holder of the name is a copy that will be stopped, or will end.
            process.send_after(process.self_pid(), ("$again",), RETRY_PAUSE)
            return None
        report(state.child, "start_error", reason, "failed to start")
        return self._retry(state, reason)

    def _retry(self, state: Running, reason: Any) -> Any:
        now = current().node.clock.now()
        if admit(state.recent, state.max_restarts, state.max_seconds, now):
            process.send(process.self_pid(), ("$again",))
            return None
        report(state.child, "shutdown", "reached_max_restart_intensity", "was given up")
        state.report("gave_up", reason)
        return Stop(NORMAL)

    def _may_move(self, state: Running) -> bool:
        """Return whether the child agrees to a redistribution. One that is busy for long stays."""
        pid = state.child.pid
        if pid is None or self._function(pid, "may_move") is None:
            return True
        try:
            return bool(self._ask_child(state, "may_move"))
        finally:
            try:
                sys.resume(pid, ANSWER_TIMEOUT)
            except (CallExit, CallTimeout):
                pass  # it has ended, or hangs

    def _ask_child(self, state: Running, name: str) -> Any:
        """Suspend the child; return what a function of its class makes of its state, or None."""
        pid = state.child.pid
        function = None if pid is None else self._function(pid, name)
        if pid is None or function is None:
            return None
        try:
            sys.suspend(pid, ANSWER_TIMEOUT)
            answer = _within(ANSWER_TIMEOUT, function, sys.get_state(pid, ANSWER_TIMEOUT))
        except (CallExit, CallTimeout):
            return None  # it has ended, or hangs
        match answer:
            case (str("returned"), value):
                return value
            case _:
                LOG.error("%r.%s failed: %s", pid, name, shown_reason(answer))
                return None

    def _function(self, pid: Pid, name: str) -> Callable[[Any], Any] | None:
        proc = current().node.procs.get(pid)
        return getattr(getattr(proc and proc.server, "module", None), name, None)

    def _stop_child(self, state: Running) -> None:
        if state.child.pid is not None:
            for child, reason in stop_children([state.child]):
                report(child, "shutdown_error", reason, "shut down abnormally")
            state.child.pid = None

    def terminate(self, reason: Any, state: Running) -> None:
        self._stop_child(state)


def _within(seconds: float, function: Callable[[Any], Any], state: Any) -> Any:
    """Call a user's function in a process of its own; return the exit reason of that process.

    That is ``("returned", value)`` if the function returned in time.
    """
    pid, ref = process.spawn_monitor(_return, function, state)
    try:
        return process.receive(Down, where=lambda down: down.ref == ref, timeout=seconds).reason
    except ReceiveTimeout:
        process.demonitor(ref, flush=True)
        process.exit(pid, KILL)
        return f"no result in {seconds:g} s"


def _return(function: Callable[[Any], Any], state: Any) -> None:
    process.exit(("returned", function(state)))


def handed_over(default: Any = None) -> Any:
    """Return what the predecessor of the current process handed over, or ``default``."""
    me = current()
    for one in me.ancestors:
        proc = me.node.procs.get(one) if isinstance(one, Pid) else None
        if proc is not None and proc.dictionary and HANDED_OVER in proc.dictionary:
            value = proc.dictionary[HANDED_OVER]
            return default if value is None else value
    return default
