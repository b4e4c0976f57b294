"""The part of a supervisor's process that is the same for static and dynamic children."""

from collections.abc import Sequence
from typing import Any

from otpy._behaviours._callback_module import instance_of
from otpy._behaviours._internal_server import InternalServer, safe_get
from otpy._behaviours._machines.supervision import Child, Dynamic, Restarts, Step
from otpy._behaviours._supervision.children import LOG, note_end, report_end
from otpy._behaviours._supervision.pauses import draw_for
from otpy._behaviours.results import Ignore, Stop
from otpy._runtime._current import current
from otpy.process import monotonic_time
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid


class SupervisorServer[S: Restarts | Dynamic](InternalServer[S]):
    """A server that passes the ends of its children to its machine, and performs the steps."""

    _otpy_kind = "pooled"
    supervises = True
    log = LOG
    callback: type  # the class that reports name
    extra: tuple[Any, ...] = ()  # arguments that come before those of each child

    def _otpy_callback_class(self) -> type:
        return self.callback

    def children(self, state: S) -> list[Child]:
        return list(state.children.values())

    def flags_of[F](self, module: Any, given: Any, kind: type[F]) -> F | Ignore | Stop[Any]:
        """Return the result of a supervisor class's ``init``, or ``given`` if there is no class."""
        flags = given if module is None else self._timed_init(module, given)
        if isinstance(flags, (kind, Ignore)):
            return flags
        return Stop(("bad_return", (module, "init", flags)))

    def _timed_init(self, module: type[Any], given: Any) -> Any:
        """Take over the ``stall_limit`` of a supervisor's class, and call its ``init`` under it."""
        me = current()
        self._otpy_stall_limit = module._otpy_stall_limit
        me.node.stalls.expect(self._otpy_stall_limit)
        self._otpy_runs_user_code = True
        try:
            return instance_of(module).init(given)
        finally:
            self._otpy_runs_user_code = False
            me.begin_callback()

    def handle_info(self, message: Any, state: S) -> Any:
        match message:
            case Exit(Pid() as pid, reason):
                child = state.by_pid.get(pid)
                if child is None:
                    return None
                note_end(child, reason)
                steps = state.exited(pid, reason, monotonic_time(), draw_for(child))
                report_end(child, pid, reason, steps, self.extra)
                return self._perform(steps, state, child, pid)
            case (str("$retry"), key):
                child = safe_get(state.children, key)
                if child is None or not child.restarting or child.paused_until is not None:
                    return None
                steps = state.retry(child, monotonic_time(), draw_for(child))
                return self._perform(steps, state, child, None)
            case (str("$resume"), key):
                child = safe_get(state.children, key)
                if child is None or not child.is_due(monotonic_time()):
                    return None
                return self._perform(state.resume(child), state, child, None)
            case _:
                return super().handle_info(message, state)

    def _perform(self, steps: Sequence[Step], state: S, cause: Child, ended: Pid | None) -> Any:
        """Carry out the steps that follow from the end or the failed start of ``cause``."""
        raise NotImplementedError
