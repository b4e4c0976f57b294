"""The *runner*: the process that starts and restarts one child of a horde.

Each child has its own runner, so a slow start or a pause between restarts delays no other child.
The runner reports what happens to the child to its own parent, the horde's supervisor.

| if the child | then the runner |
|---|---|
| fails in its first start | reports the failure, for the caller of ``start_child`` |
| fails in a later start | tries again after a pause, with the same hand-off |
| crashes | restarts the child; after ``max_restarts`` only with pauses |
| ends and leaves a hand-off behind | restarts the child with that hand-off |
| needs a name that is reserved for an absent child | waits |
| needs a name that another child holds | lets the supervisor end one of the two, and waits |
| is offered a move | calls the child's ``may_move``; ``moves.py`` does the rest |
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from otpy import process, sys
from otpy._behaviours._internal_server import InternalServer
from otpy._behaviours._machines.supervision import Child, admit
from otpy._behaviours._supervision.children import (
    ended_badly,
    failure_reason,
    note_end,
    report,
    report_stopped,
    start,
    stop_children,
)
from otpy._behaviours._supervision.dropped_casts import DroppedCasts
from otpy._behaviours.results import Ok, Stop
from otpy._crdt.values import loaded_or_cause
from otpy._distribution.codec import decode_exact
from otpy._runtime._current import current
from otpy._runtime.reports import shown_reason
from otpy.dynamic_supervisor import ID
from otpy.horde._children.local_child import (
    LOCAL_CHILD,
    ChildLoop,
    ChildName,
    LocalChild,
    Outcome,
    Report,
    TermPerChild,
    callback,
    is_standby,
    local_child_of,
)
from otpy.horde._children.member import Options
from otpy.horde._children.reports import LOG
from otpy.horde._registry.server import Registries
from otpy.terms.backoff import Backoff, backoff_of
from otpy.terms.errors import CallExit, ReceiveTimeout
from otpy.terms.messages import Down, Exit
from otpy.terms.names import local_key
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import reason_text
from otpy.terms.reasons import KILL, NORMAL, is_demotion
from otpy.terms.texts import shown
from otpy.terms.values import is_hashable, is_tuple

DEFAULT_BACKOFF = Backoff(0.25, 5.0, reset_after=10.0)
NAME_PAUSES = Backoff(0.01, 0.5)  # seconds between checks of whether a child's name is free
# After this many checks, about a second, a child that waits for its name is reported as failing.
MAX_QUIET_CHECKS = 7
# Seconds that the supervisor gets to resolve a name conflict that a temporary child has lost,
# before the runner reports the child as finished.
VERDICT_TIMEOUT = 5.0
ANSWER_TIMEOUT = 5.0  # seconds in which a child must answer whether it may move
AGAIN = ("$again",)
HURRY = ("$hurry",)  # tells a runner to cut short its pause before a restart


@dataclass(slots=True)
class Running:
    """The state of a runner. ``has_run`` is True for a child that ran before, on any node."""

    parent: Pid
    local: LocalChild
    child: Child
    has_run: bool
    options: Options
    pauses_at_once: bool  # False if the first ``max_restarts`` restarts need no pause
    checks: int = 0  # how often the runner has found the child's name taken
    watched: Pid | None = None  # the monitored process that holds the child's name
    pause_timer: Ref | None = None  # the timer that ends the pause before the next restart
    recent: deque[float] = field(default_factory=deque[float])

    def report(self, outcome: Outcome, value: Any = None) -> None:
        process.send(self.parent, Report(self.local, outcome, value))

    def contest(self, name: ChildName, holder: Pid) -> None:
        """Let the supervisor decide who keeps a name, if its holder belongs to another child."""
        other = self.local.index.holder_of(name.claim, holder)
        if other is not None and other != self.local.key:
            self.report("contests", other)


class Runner(InternalServer[Running]):
    """The parent process of one child. Log reports show it under the horde's name."""

    _otpy_kind = "pooled"
    supervises = True
    log = LOG
    title = "Horde.DynamicSupervisor"

    def children(self, state: Running) -> list[Child]:
        return [state.child]

    def init(self, arg: tuple[Pid, LocalChild, bool, Options, tuple[Any, ...]]) -> Any:
        process.flag(trap_exit=True)
        parent, local, has_run, options, ended = arg
        horde = self._otpy_reports_as = local_key(options.name)
        spec = local.spec
        process.put(LOCAL_CHILD, local)
        me = current()
        me.term = TermPerChild(me, horde)
        option = options.backoff if spec.backoff is None else spec.backoff
        child = Child(spec.id if is_hashable(spec.id) else ID, spec.restart, spec=spec)
        child.backoff = backoff_of(option, DEFAULT_BACKOFF)
        state = Running(parent, local, child, has_run, options, option is not None)
        return Ok(state, continue_=ended)

    def handle_continue(self, continue_arg: Any, state: Running) -> Any:
        if not continue_arg:
            return self._idle(state, self._start(state))
        clock = current().node.clock
        # This runner was created only after the child had exited. Record the child's first start as
        # if this runner had made that start.
        child = state.child
        child.pid = state.local.pid
        child.starts = 1
        child.since = clock.now() - (clock.wall() - state.local.born)
        return self._idle(state, self._exited(state, *continue_arg))

    def handle_info(self, message: Any, state: Running) -> Any:
        return self._idle(state, self._handle(message, state)) if state.local.enter() else None

    def _idle(self, state: Running, result: Any) -> Any:
        if result is None:
            state.local.leave(state.child.pid)
        return result

    def _handle(self, message: Any, state: Running) -> Any:
        match message:
            case (str("$again"),):
                return self._again(state) if state.child.pid is None else None
            case (str("$hurry"),):
                timer = state.pause_timer
                is_pausing = timer is not None and process.cancel_timer(timer) is not None
                return self._again(state) if is_pausing else None
            case (str("$offer"),):
                state.report("may_move", self._may_move(state))
                return None
            case (str("$finish"),):
                return self._end(state, "finished")
            case Exit(Pid() as pid, reason) if pid == state.child.pid:
                return self._exited(state, reason)
            case Exit() | Down():
                return None
            case _:
                return super().handle_info(message, state)

    def terminate(self, reason: Any, state: Running) -> None:
        is_taken = not state.local.enter()
        pid = state.child.pid
        longest = state.options.longest_stop
        if state.local.data is not None and not is_taken:
            state.local.report_left_behind()
        if pid is None or (is_taken and pid not in current().node.procs):
            return  # the child does not run, or has moved
        if longest is not None and not process.alive(state.parent):
            process.spawn(kill_after, pid, longest)
        dropped: DroppedCasts = []
        for child, why in stop_children([state.child], dropped):
            report(child, "shutdown_error", why, "shut down abnormally")
            state.local.report_left_behind()
        if dropped:
            report_stopped(dropped)

    def _end(self, state: Running, outcome: Outcome, value: Any = None) -> Any:
        state.report(outcome, value)
        return Stop(NORMAL)

    # Starting the child.

    def _start(self, state: Running) -> Any:
        local = state.local
        local.starting = True
        local.names = ()
        local.refused = None
        ok, value = start(state.child)
        local.starting = False
        if ok and value[0] is not None:
            return self._started(state, value[0])
        reason = None if ok else failure_reason(value)
        name: ChildName | None = local.refused
        taken = is_tuple(reason) and reason[:1] == ("already_started",)
        if state.has_run and (name is not None or taken):
            return self._wait_for_name(state)
        if name is not None and (holder := _holder(name)) is None:
            # The name is reserved for a child that is not running.
            return self._wait_for_name(state)
        if ok:
            return self._end(state, "finished")
        if not state.has_run:
            failure = ("already_started", holder) if name and taken else reason
            return self._end(state, "failed", failure)
        action = local.after_failed_restart(reason)
        if action == "finish":
            return self._end(state, "finished")
        if action == "report" and state.child.failures == 0:
            report(state.child, "start_error", reason, "failed to start")
        return self._failed(state, reason, None)

    def _started(self, state: Running, pid: Pid) -> None:
        local = state.local
        state.child.pid = pid
        state.has_run = True
        state.checks = 0
        local.refused = None
        # A standby has not run its ``init`` yet, so it still needs the hand-off.
        if not is_standby(_loop(pid)):
            local.data = local.handed_over = None
        state.report("started", (pid, local.names))

    def _again(self, state: Running) -> Any:
        local = state.local
        if (name := local.refused) is not None:
            if _holder(name) is None:
                if local.index.is_reserved(name.claim, local.key):
                    return self._wait_for_name(state)
            elif state.has_run:
                return self._wait_for_name(state)
        if local.data is not None:
            # Decode the hand-off again, because the failed start may have mutated the value.
            local.handed_over = decode_exact(local.data)
        return self._start(state)

    def _wait_for_name(self, state: Running, holder: Pid | None = None) -> None:
        name = state.local.refused
        state.checks += 1
        if state.has_run and name is not None and (holder := holder or _holder(name)) is not None:
            # Monitor the holder, because its registry may have stopped and would not report its
            # exit.
            if holder != state.watched:
                state.watched = holder
                process.monitor(holder)
            state.contest(name, holder)
        if state.has_run and state.checks == MAX_QUIET_CHECKS:
            which = "its name" if name is None else f"the name {shown(loaded_or_cause(name.key))}"
            state.report("waits", f"{holder or 'another process'} has {which}")
        pause = NAME_PAUSES.pause(state.checks, current().node.entropy.random())
        process.send_after(process.self_pid(), AGAIN, pause)

    # Handling the child's exits and failed starts.

    def _exited(self, state: Running, reason: Any) -> Any:
        child = state.child
        local = state.local
        note_end(child, reason)
        if ended_badly(child, reason):
            restarts = local.wants_restart(reason)
            then = "the horde restarts it" if restarts else "is not restarted"
            report(child, "child_terminated", reason, "terminated", then=then)
        child.pid = None
        if not is_demotion(reason):
            local.data = local.left_behind()
            local.handed_over = None
            if local.data is None and not local.wants_restart(reason):
                return self._end(state, "finished")
            if local.has_asked_for_restart:
                process.send(process.self_pid(), AGAIN)
                return None
            return self._failed(state, reason, current().node.clock.now() - child.since)
        local.refused = _lost_name(local, reason)
        if child.restart == "temporary":
            # Do not report the child as finished yet. If the name went to another copy of this same
            # child, marking the shared entry as ended would stop that copy too.
            process.send_after(process.self_pid(), ("$finish",), VERDICT_TIMEOUT)
            if local.refused is not None:
                state.contest(local.refused, reason[3])
            return None
        return self._wait_for_name(state, None if local.refused is None else reason[3])

    def _failed(self, state: Running, reason: Any, ran: float | None) -> Any:
        """Schedule a restart, or give the child up.

        ``ran`` is how many seconds the child ran before it crashed, or None if it failed to start.
        """
        child = state.child
        node = current().node
        now = node.clock.now()
        backoff = child.backoff
        if backoff is not None and ran is not None and ran >= backoff.reset_after:
            child.failures = 0
        if backoff is None or not (state.pauses_at_once or child.failures or ran is None):
            if admit(state.recent, state.options.max_restarts, state.options.max_seconds, now):
                process.send(process.self_pid(), AGAIN)
                return None
            what = "was given up" if backoff is None else "was given up until after a pause"
            report(child, "shutdown", "reached_max_restart_intensity", what)
            if backoff is None:
                return self._end(state, "gave_up", reason)
            state.report("paused", reason)
            child.failures = len(state.recent) - 1
        until = child.pause(now, ran or 0.0, node.entropy.random()).until
        child.restarting = False  # only ordinary supervisors use this flag, which ``pause`` sets
        state.report("waits", reason_text(reason))
        state.pause_timer = process.send_after(process.self_pid(), AGAIN, until, abs=True)
        return None

    # Asking whether the child may move.

    def _may_move(self, state: Running) -> bool:
        """Return whether the child agrees to move. A child that does not answer in time stays."""
        pid = state.child.pid
        function = None if pid is None else callback(_loop(pid), "may_move")
        if pid is None or function is None:
            return True
        try:
            sys.suspend(pid, ANSWER_TIMEOUT)
            asker = process.spawn_monitor(_return, function, sys.get_state(pid, ANSWER_TIMEOUT))
            down = _exit_within(*asker, ANSWER_TIMEOUT)
        except CallExit:
            return False  # the child has ended or hangs
        finally:
            with suppress(CallExit):
                sys.resume(pid, ANSWER_TIMEOUT)
        answer = f"no result in {ANSWER_TIMEOUT:g} s" if down is None else down.reason
        if is_tuple(answer) and answer[:1] == ("returned",):
            return bool(answer[1])
        text = "%r.may_move failed, so the child stays on this node: %s"
        LOG.error(text, pid, shown_reason(answer))
        return False


class GreenRunner(Runner):
    """A runner that needs no thread while its child starts."""

    _otpy_kind = "green"

    def _otpy_callback_class(self) -> type:
        return Runner


def _loop(pid: Pid) -> Any:
    proc = current().node.procs.get(pid)
    return None if proc is None else proc.server


def _holder(name: ChildName) -> Pid | None:
    return current().node.own(Registries).whereis(name.registry, name.key)


def _lost_name(local: LocalChild, reason: Any) -> ChildName | None:
    """Return the name under which the child was started, if ``reason`` is a conflict over it."""
    match reason:
        case (_, (key, _), str() | type() as registry, Pid()):
            for name in local.names:
                same = name.registry == local_key(registry) and loaded_or_cause(name.key) == key
                if same and name.via:
                    return name
            return None
        case _:
            return None


def kill_after(pid: Pid, seconds: float) -> bool:
    return _exit_within(pid, process.monitor(pid), seconds) is None


def _exit_within(pid: Pid, ref: Ref, seconds: float) -> Down | None:
    """Wait for the ``Down`` of the monitor ``ref``. If it is late, kill the process."""
    try:
        down: Down = process.receive(Down, where=lambda one: one.ref == ref, timeout=seconds)
    except ReceiveTimeout:
        process.demonitor(ref, flush=True)
        process.exit(pid, KILL)
        return None
    return down


def _return(function: Callable[[Any], Any], state: Any) -> None:
    process.exit(("returned", function(state)))


def handed_over(default: Any = None) -> Any:
    """Return the state that the predecessor of the current process handed over, or ``default``.

    In the ``init`` of a server that has a key, this is the state that was moved from another node
    or loaded from the database. Once you have called ``handed_over``, the server starts with
    whatever ``init`` returns. So return this state, or a state that you build from it.

    A new durable server may start with a copy of the state from ``init``. So if a thread or a
    listener needs the state, give it out in ``handle_continue``.
    """
    me = current()
    if isinstance(me.server, ChildLoop):
        return me.server.handed_over(default)
    local = local_child_of(me)
    return default if local is None or local.handed_over is None else local.handed_over
