"""Starts, stops, lists and reports the children of all kinds of supervisors."""

import logging
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from math import inf
from types import FunctionType, MethodType
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from otpy import gen_server, process
from otpy._behaviours._causes import pass_on_failed_start, taken_cause
from otpy._behaviours._definitions import check_start
from otpy._behaviours._ends.servers import Unsupervised
from otpy._behaviours._internal_server import own_server, supervises
from otpy._behaviours._loop import BehaviourLoop
from otpy._behaviours._machines.supervision import (
    Child,
    Dynamic,
    Pause,
    Restarts,
    Shutdown,
    StartChild,
    Step,
    StopChild,
    Wait,
)
from otpy._behaviours._outcomes import is_of_otpy
from otpy._behaviours._singleton.standby import MUST_START
from otpy._behaviours._start import await_end
from otpy._behaviours._supervision.backoff_origin import check_backoff, has_written_backoff
from otpy._behaviours._supervision.dropped_casts import DroppedCasts, report_dropped_casts
from otpy._behaviours._supervision.stop_limits import StopLimits, report_late
from otpy._behaviours._supervision.titles import public_id, title_of
from otpy._behaviours._ticker import HEALTHY_TICKS, UnfinishedTicks
from otpy._behaviours.child_spec import ChildSpec, Modules, hides_arguments
from otpy._behaviours.results import Ignore
from otpy._runtime._current import current, current_for_blocking, current_or_none, ends_caller
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import dropped_text, end_position, take_all
from otpy._runtime.node import Node
from otpy._runtime.process_state import ANY, REPLY, Process, behaviour_of
from otpy._runtime.reports import (
    Reporting,
    arguments,
    class_of,
    function_name,
    headline,
    name_of,
    reason_of,
    shown_reason,
    unless_debug,
    with_report,
)
from otpy.process import Dest
from otpy.terms.errors import (
    AlreadyStarted,
    BadChildSpec,
    CallExit,
    CallTimeout,
    ChildError,
    Ignored,
    StartError,
)
from otpy.terms.messages import Down, Exit
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import class_name, name_text, pid_text, plain, reason_text
from otpy.terms.reasons import (
    KILLED,
    NORMAL,
    SHUTDOWN,
    Crash,
    is_demotion,
    is_shutdown,
    is_word,
    start_failure,
)
from otpy.terms.secrets import HIDDEN_STATE
from otpy.terms.texts import shown, unwound
from otpy.terms.values import is_tuple, type_of

# Reports of a supervisor about its children, worded as in Elixir (logger ``otpy.supervisor``).
#
# Progress reports have level info. Each record carries its data in ``record.otpy_report``.

LOG = logger("otpy.supervisor")
IDENTIFYING = (str, int, bool, type(None), FunctionType)  # the arguments that every level shows
ORPHANS_TIMEOUT = 1.0  # seconds that a start waits at most for orphans that hold the child's name
CHILDREN_AT_ONCE = 100  # children that are handled before other processes may run
LOST_TERM_PAUSE = 0.1  # seconds for which a slow child delays the next one after a lost term
AWAITED_CANDIDATE = "$awaited_candidate"  # a supervisor's dictionary key; see ``election.once``
CALL_OFF = "$call_off"  # the cast that tells a candidate of ``election.once`` to stop waiting
STOPPED_MEANWHILE = "supervisor_stopped"  # the reason if a supervisor is stopped during a start
TRIED_AGAIN = "is tried again"
BACKOFF_HINT = "Give the child backoff=True to restart it after growing pauses instead"


def report(
    child: Child, label: str, reason: Any, what: str, extra: tuple[Any, ...] = (), then: str = ""
) -> None:
    """Log an error: a failed start, the end of a child, a bad shutdown, or too many restarts.

    ``extra`` are the arguments that the supervisor puts before the child's own. ``then`` says what
    the supervisor does next. For a crash this logs only one line, because the crashed process logs
    its own report with the traceback.
    """
    if not LOG.isEnabledFor(logging.ERROR) or is_word(reason, STOPPED_MEANWHILE):
        return
    failed = start_failure(reason) if label == "start_error" else None
    facts, trace = {"label": label, "reason": reason}, ""
    messages, casts = current().node.counts.take_dropped(child.pid)
    has_returned = label == "child_terminated" and is_word(reason, NORMAL)
    is_paused = has_returned and child.backoff is not None
    if is_paused:
        what = f"has ended normally ({title_of(child.spec)})"
    if messages or casts:
        facts["dropped_messages"] = messages or casts
        what += dropped_text(messages) or dropped_text(casts, "cast")
    if is_paused:
        # If otpy has implied the backoff, the report stays an error, because it is the only sign of
        # a command that has put itself into the background.
        is_expected = has_written_backoff(current().node, child.spec)
        level = logging.WARNING if is_expected else logging.ERROR
        _log(level, child, facts, f"{what}, and {then}", extra)
        return
    if _is_crash(reason, label):
        outcome = f"{what}, and {then}" if then else what
        _log(logging.ERROR, child, facts, f"{outcome}: {headline(reason_text(reason))}", extra)
        return
    if is_tuple(reason) and len(reason) == 2 and is_word(reason[0], "EXIT"):
        reason = reason[1]  # the start function raised, which nobody else has reported
        trace = reason.traceback_text if type(reason) is Crash else ""
    why = failed or (shown(reason) if type(reason) is str else shown_reason(reason))
    hint = [BACKOFF_HINT] if label == "shutdown" and child.backoff is None else []
    _log(logging.ERROR, child, facts, what, extra, f"** (exit) {why}", *hint, trace=trace)


def _is_crash(reason: Any, label: str) -> bool:
    cause, calls = unwound(reason)
    is_bad_result = is_tuple(cause) and len(cause) == 2 and is_word(cause[0], "bad_return_value")
    return bool(calls) or type(cause) is Crash or (is_bad_result and label != "start_error")


def report_end(
    child: Child, pid: Pid, reason: Any, steps: Iterable[Step], extra: tuple[Any, ...] = ()
) -> None:
    """Log the end of a child's process, if that is an error, and what its supervisor does next."""
    if ended_badly(child, reason) and LOG.isEnabledFor(logging.ERROR):
        as_it_ran = replace(child, pid=pid, restarting=False)
        then = _next_step(child, list(steps))
        report(as_it_ran, "child_terminated", reason, "terminated", extra, then)
    elif is_demotion(reason) and (casts := current().node.counts.take_dropped(pid).casts):
        report_stopped([(child.spec, casts)])


def _next_step(child: Child, steps: list[Step]) -> str:
    others = " with its siblings" if any(isinstance(one, StopChild) for one in steps) else ""
    for step in steps:
        if isinstance(step, Shutdown):
            return "the supervisor shuts down"
        if isinstance(step, Pause) and step.child is child:
            return f"restarts{others} in {max(0.0, step.until - process.monotonic_time()):.1f} s"
        if isinstance(step, Wait) and step.child is child:
            return "restarts when the pause of a sibling is over"
        if isinstance(step, StartChild) and step.child is child:
            return f"restarts{others} now"
    return "is not restarted"


def note_stopped(me: Process, child: Child, dropped: DroppedCasts) -> None:
    """Add a child that has stopped as it was asked to ``dropped``, if it has left casts."""
    if casts := me.node.counts.take_dropped(child.pid).casts:
        dropped.append((child.spec, casts))


def report_stopped(dropped: DroppedCasts) -> None:
    """Log the casts that were dropped with the children that this supervisor has just stopped.

    This also works in a supervisor that has been killed while it waited for a later child.
    """
    if dropped and (me := current_or_none()) is not None:
        report_dropped_casts(_shown_name(me), dropped)


def progress(child: Child) -> None:
    if child.pid is not None:
        _log(logging.INFO, child, {"label": "progress"}, "started", ())


def _log(
    level: int,
    child: Child,
    facts: dict[str, Any],
    what: str,
    extra: tuple[Any, ...],
    *more: str,
    trace: str = "",
) -> None:
    if not LOG.isEnabledFor(level):
        return
    me = current()
    with Reporting(me.pid):
        spec: ChildSpec = child.spec
        is_debug = LOG.isEnabledFor(logging.DEBUG)
        pid: Any = ("restarting", child.pid) if child.pid and child.restarting else child.pid
        name = function_name(child.id) if isinstance(child.id, type) else shown(child.id)
        lines = [f"Child {name} of Supervisor {_shown_name(me)} {what}", *more]
        if more or level < logging.ERROR or is_debug:
            if pid is not None:
                lines.append(f"Pid: {pid!r}")
            lines.append(f"Start Call: {_start_call(spec, extra, shows_data=is_debug)}")
        seconds = spec.shutdown_timeout
        shutdown = "infinity" if seconds is None else spec.shutdown or seconds
        if is_debug:
            lines += [
                f"Restart: {spec.restart!r}",
                f"Shutdown: {shutdown!r}",
                f"Type: {spec.type!r}",
            ]
        if trace:
            lines.append(trace.rstrip())
        report = {
            **facts,
            "supervisor": me.name or reports_as(me) or me.pid,
            "child": child.id,
            "pid": pid,
            "start": _start_call(spec, extra, shows_data=True),
            "restart": spec.restart,
            "shutdown": shutdown,
            "type": spec.type,
        }
        LOG.log(level, "\n".join(lines), extra=with_report(report, unless_debug(LOG, "start")))


def _start_call(spec: ChildSpec, extra: tuple[Any, ...], shows_data: bool) -> str:
    """Return the call that starts a child. A record in it is often the child's state."""
    function, args = spec.start
    if hides_arguments((spec.start, extra)):
        given = HIDDEN_STATE
    elif shows_data:
        given = arguments((*extra, *args))
    else:
        given = ", ".join(shown(x) if type_of(x) in IDENTIFYING else "..." for x in (*extra, *args))
    return f"{function_name(function)}({given})"


# Telemetry events of a supervisor about its children.
#
# A dynamic supervisor, or one with many children, may start thousands a second. So their first
# starts and graceful ends are only emitted while a handler is attached, and are not kept.

KEPT_ENDS = 5  # ends of a child that it remembers
MANY_CHILDREN = 100  # children of a supervisor above which they count as many


def about_child(me: Process, child: Child) -> dict[str, Any]:
    return _about(*_parts(me, child, child.pid), {})


def _parts(me: Process, child: Child, pid: Pid | None) -> tuple[Any, Any, Modules, Pid | None]:
    """Return what names a child in an event: small values that do not change."""
    id_ = public_id(me.node, child)
    return (
        name_of(me) or reports_as(me) or class_of(me),
        id_ if type(id_) is str or type(id_) is int or isinstance(id_, type) else plain(id_),
        child.spec.code,
        pid,
    )


def _about(
    supervisor: Any, id_: Any, modules: Modules, pid: Pid | None, more: dict[str, Any]
) -> dict[str, Any]:
    kind = class_name(modules[0]) if is_tuple(modules) and modules else plain(modules)
    return {
        "supervisor": name_text(supervisor),
        "child": kind if is_word(id_, "undefined") else plain(id_),
        "pid": None if pid is None else pid_text(pid),
        "class": kind,
        **more,
    }


def _emit(node: Node, event: str, parts: tuple[Any, ...], is_frequent: bool) -> None:
    if is_frequent:
        node.events.emit_unkept(event, _about(*parts))
    else:
        node.events.emit_late(event, _about, parts)


def note_start(me: Process, child: Child, pid: Pid | None, began: float) -> None:
    node = me.node
    again = child.starts > 0
    child.starts += 1
    child.since, child.start_failure = began, None
    if again:
        node.counts.add("restarts")
        if pid is not None and pid in node.procs:
            node.counts.restarted[pid] = child
    # Checked here first, because thousands of such children may start a second.
    often = child.is_one_of_many and not again
    if often and not node.events.handlers.get("child_started"):
        return
    more = {"restart": again, "init_seconds": node.clock.now() - began}
    _emit(node, "child_started", (*_parts(me, child, pid), more), often)


def note_end(child: Child, reason: Any) -> None:
    """Remember why a child has ended by itself, and emit ``child_ended``."""
    me = current()
    node = me.node
    if child.spec.backoff is True and child.pid is not None:
        tick = node.own(UnfinishedTicks).ticks.pop(child.pid, None)
        fails_again = tick is not None and not tick.returned and child.ended_in_tick
        child.tick_backoff = tick.backoff if tick and fails_again else None
        child.ended_in_tick = tick is not None
        if tick is not None and tick.returned >= HEALTHY_TICKS:
            child.failures = child.crashes = 0
    graceful = is_shutdown(reason)
    if graceful:
        child.crashes = 0
    often = child.is_one_of_many and graceful
    if often and not node.events.handlers.get("child_ended"):
        return
    text = reason_text(reason)
    child.ends = (*child.ends[1 - KEPT_ENDS :], (node.clock.wall(), text))
    if not graceful:
        child.crashes += 1  # after ``ends``, which other threads read by this number
    more = {"reason": text, "alive_seconds": node.clock.now() - child.since}
    _emit(node, "child_ended", (*_parts(me, child, child.pid), more), often)


def note_sibling(child: Child, cause: Child, strategy: str) -> None:
    me = current()
    text = f"its sibling {about_child(me, cause)['child']} ended ({strategy})"
    child.ends = (*child.ends[1 - KEPT_ENDS :], (me.node.clock.wall(), text))


def note_failed_restart(child: Child, failure: Any) -> None:
    """Remember why a child could not start again, for ``note_surrender``."""
    child.start_failure = reason_text(str(StartError(failure_reason(failure))))


def note_surrender(child: Child, ended: Pid | None, state: Restarts | Dynamic) -> None:
    """Emit ``supervisor_gave_up``. ``ended`` is the child's pid, or None after a failed restart."""
    me = current()
    about = about_child(me, child)
    last_end = child.ends[-1][1] if child.ends else None
    me.node.events.emit(
        "supervisor_gave_up",
        supervisor=about["supervisor"],
        child=about["child"],
        pid=pid_text(me.pid),
        child_pid=None if ended is None else pid_text(ended),
        reason=child.start_failure if ended is None else last_end,
        restarts=len(state.recent) - 1,  # the last one was refused
        seconds=state.max_seconds,
    )


def reports_as(me: Process) -> str | None:
    return None if (server := own_server(me)) is None else server._otpy_reports_as


def _shown_name(me: Process) -> str:
    """Return a supervisor's name without ``Global`` or ``Via``; else its pid and callback class."""
    if (local := me.name or reports_as(me)) is not None:
        return repr(local)
    loop: Any = me.server
    match loop.name:
        case Global(name) | Via(_, name):
            return shown(name)
        case _:
            return f"{me.pid!r} ({loop.module._otpy_callback_class().__qualname__})"


class ChildInfo(NamedTuple):
    """A row of ``which_children``; ``pid`` is None or "restarting" for a child without a process.

    While the child waits as a standby, ``standby`` is the pid of the process that holds its name.
    """

    id: Any
    pid: Any
    type: str
    modules: Modules
    standby: Pid | None = None


class ChildCount(NamedTuple):
    """The result of ``count_children``."""

    specs: int
    active: int
    supervisors: int
    workers: int


class StartCrash(msgspec.Struct):
    """The failure of a start function that raised or exited; ``reason`` is the exit reason."""

    reason: Any


def failure_reason(failure: Any) -> Any:
    """Return the reason of a failed ``start``, whether the start function raised or returned it."""
    return failure.reason if isinstance(failure, StartCrash) else failure


def start(child: Child, extra: tuple[Any, ...] = ()) -> tuple[bool, Any]:
    """Start a child; return ``(True, (pid or None, info))`` or ``(False, reason)``.

    If the start function raises, the reason is a ``StartCrash``. ``extra`` comes before the child's
    own arguments. The child may become a standby. If an orphan that is about to end still holds the
    child's name, the start waits for that end.
    """
    me = current()
    now = me.node.clock.now
    began = now()
    deadline = began + ORPHANS_TIMEOUT
    before: Pid | None = None
    while True:
        result = _start(me, child, extra)
        if result[0]:
            note_start(me, child, result[1][0], began)
            return result
        holder = _holder_of_name(result)
        if holder is None or holder == before or now() >= deadline or not _is_ending(holder):
            return result
        await_end(holder, deadline - now())
        before = holder


def start_or_stand_by(child: Child, extra: tuple[Any, ...] = ()) -> tuple[bool, Any]:
    """Restart a child, as a standby if another node holds its name in a cluster-wide registry.

    A plain ``start`` would fail in that case, and count towards the supervisor's restart limit.
    """
    result = start(child, extra)
    holder = _holder_of_name(result)
    if holder is None or current().node.is_here(holder) or child.restart == "temporary":
        return result
    process.put(MUST_START, True)
    try:
        return start(child, extra)
    finally:
        process.delete(MUST_START)


def _holder_of_name(result: tuple[bool, Any]) -> Pid | None:
    """Return the process that holds the child's name, if the start failed because of it."""
    match result:
        case (False, ("already_started", Pid() as holder)):
            return holder
        case _:
            return None


def _is_ending(pid: Pid) -> bool:
    """Return whether a process of this node is dead, or will end because an ancestor is dead.

    The exit signal of a dead parent may still be on its way, or ``terminate`` may still run. A
    process that traps exits and was unlinked by its parent looks the same, but does not end.
    Therefore the wait for it must be short.
    """
    node = current().node
    if not node.is_here(pid):
        return False
    proc = node.procs.get(pid)
    if proc is None or not proc.alive:
        return True
    parent = behaviour_of(proc).parent
    if parent is None or not node.is_here(parent):
        return False
    if parent in node.procs:
        return _is_ending(parent)
    return (
        behaviour_of(proc).ends_in_order(parent) or proc.trap_exit or parent in (proc.links or ())
    )


def _start(me: Process, child: Child, extra: tuple[Any, ...]) -> tuple[bool, Any]:
    loop: Any = me.server
    loop.starting_child = child
    try:
        if child.backoff is not None and child.restart == "temporary":
            check_backoff(child.spec)
        function = child.spec.start[0]
        if type(function) is MethodType and is_of_otpy(function):
            check_start(function.__self__)  # a ``Task`` or an ``Agent`` does not check itself
        result = child.spec._otpy_start(extra)
    except Ignored:
        return True, (None, None)
    except StartError as failed:
        if is_demotion(failed.reason) and child.restart != "temporary":
            return _start(me, child, extra)  # it lost its name during the start: now a standby
        pass_on_failed_start(me, failed.reason, failed.__cause__)
        return False, failed.reason
    except BaseException as error:  # whatever a start function raises is a failed start, as in OTP
        if ends_caller(error):
            raise
        reason = reason_of(error)
        pass_on_failed_start(me, reason, error)
        return False, StartCrash(reason)
    finally:
        loop.starting_child = None
    if isinstance(result, Pid):
        return True, (result, None)
    if result is None:
        LOG.warning(
            "The start function of child %s returned None, so it has no process here; expected its "
            "pid (is a return missing?), or IGNORE",
            shown(child.spec.id),
        )
    if isinstance(result, Ignore) or result is None:
        return True, (None, None)
    if is_tuple(result) and len(result) == 2 and isinstance(result[0], Pid):
        return True, result
    return False, result


def ended_badly(child: Child, reason: Any) -> bool:
    """Return whether a child's end is an error: neither graceful nor due to a lost name."""
    graceful = is_shutdown(reason) and child.restart != "permanent"
    return not graceful and not is_demotion(reason)


def start_error(reason: Any) -> StartError:
    match reason:
        case (str("already_started"), Pid() as pid):
            return AlreadyStarted(pid)
        case _:
            return StartError(reason)


def ask(module: str, supervisor: Dest, *request: Any) -> Any:
    """Call a supervisor, for the function of ``module`` that the request is named after."""
    current_for_blocking(f"{module}.{request[0]}")
    return gen_server.call(supervisor, request, timeout=None)


def accepted(answer: tuple[bool, Any]) -> Any:
    """Return the value of a supervisor's answer, or raise the error for its refusal."""
    ok, value = answer
    if ok:
        return value
    match value:
        case (str("already_started"), pid):
            raise AlreadyStarted(pid)
        case (str("start"), reason):
            raise start_error(reason) from taken_cause(reason)
        case (str("bad_spec"), reason, text):
            raise BadChildSpec(reason, text)
        case _:
            raise ChildError(value)


def start_result(value: tuple[Any, Any]) -> Any:
    pid, info = value
    return pid if info is None else (pid, info)


def child_info(child: Child) -> ChildInfo:
    spec = child.spec
    pid: Any = "restarting" if child.restarting else child.pid
    loop = behaviour_of(None if child.pid is None else current().node.procs.get(child.pid))
    standby = loop.standby if isinstance(loop, BehaviourLoop) else None
    return ChildInfo(child.id, pid, spec.type, spec.code, standby.holder if standby else None)


# Stopping many children at once: all get their exit signals, then each has its own time to end.
#
# No message is examined twice. So the time grows with the number of children plus the number of
# waiting messages, not with their product.


def stop_children(
    children: Iterable[Child], dropped: DroppedCasts, pause: float = 0.0
) -> list[tuple[Child, Any]]:
    """Stop the children and return when all have ended: Elixir's ``terminate_children``.

    Each child has ``pause`` seconds to end before the next gets its signal. Return those that did
    not end as requested, each with its exit reason. Add the casts that the others have left
    unhandled to ``dropped``.
    """
    stopping = _Stopping(current(), children, dropped)
    stopping.signal_children(pause)
    stopping.wait()
    return stopping.failures


class _Stopping:
    def __init__(self, me: Process, children: Iterable[Child], dropped: DroppedCasts) -> None:
        self.me = me
        self.dropped = dropped
        self.limits = StopLimits(me)
        self.children = [child for child in children if not child.restarting]
        self.pids: set[Pid] = set()
        self.waiting: dict[Ref, Child] = {}
        self.early_reasons: dict[Pid, Any] = {}  # of children that ended before their signal
        self.by_timeout: dict[float, list[Ref]] = {}  # monitors of children, by shutdown timeout
        self.failures: list[tuple[Child, Any]] = []
        self.seen = 0  # the number of messages in the mailbox that were examined

    def parts(self, of: list[Any]) -> Iterator[list[Any]]:
        """Yield the items in batches; other processes may run between these."""
        for start in range(0, len(of), CHILDREN_AT_ONCE):
            if start:
                self.yield_now()
            yield of[start : start + CHILDREN_AT_ONCE]

    def signal_children(self, pause: float) -> None:
        """Monitor and unlink each child, and shut it down or kill it, one by one as in OTP."""
        self.find()
        for part in self.parts(self.children):
            for child in part:
                ref = process.monitor(child.pid)
                self.waiting[ref] = child
                process._unlink_to_end(child.pid)
                self.by_timeout.setdefault(self.limits.shut_down(child), []).append(ref)
                if pause:
                    await_end(child.pid, pause)
            self.collect()  # after each batch, so that no pass takes long

    def find(self) -> None:
        """Check whether a child has ended already; only then old messages must be searched."""
        waiting = end_position(self.me)
        procs = self.me.node.procs
        dead = False
        for part in self.parts(self.children):
            for child in part:
                self.pids.add(child.pid)
                dead = dead or child.pid not in procs
        if dead:
            self.yield_now()  # its ``Exit`` may still be on its way from another thread
        else:
            self.seen = waiting
        self.collect()

    def wait(self) -> None:
        now = self.me.node.clock.now
        began = now()
        timeouts = sorted({*self.by_timeout, inf})
        check_at = self.limits.next_check()
        while True:
            self.collect()
            if not self.waiting:
                return
            while now() >= began + timeouts[0]:
                self.kill(self.by_timeout[timeouts.pop(0)])
            if now() >= check_at:
                self.check()
                check_at = self.limits.next_check()
            if not self.waiting:
                return  # a killed child may have ended before ``kill`` returned
            if self.seen == end_position(self.me):
                until = min(began + timeouts[0], check_at)
                self.me.park(ANY, None if until == inf else until, self.seen)

    def check(self) -> None:
        """Give up the children for which the stop of the program has no more time."""
        for part in self.parts(list(self.waiting)):
            for ref in part:
                if ref in self.waiting and not self.limits.check(self.waiting[ref]):
                    del self.waiting[ref]
                    process.demonitor(ref)
            self.collect()

    def kill(self, refs: list[Ref]) -> None:
        """Kill those of the children that still run, because their time has expired."""
        for part in self.parts(refs):
            for ref in part:
                if ref in self.waiting:
                    self.limits.kill(self.waiting[ref])
            self.collect()

    def collect(self) -> None:
        """Take new ``Down`` and ``Exit`` messages of the children out of the mailbox."""
        new, self.seen = take_all(self.me, self.is_ours, self.seen)
        for item in new:
            if type(item) is Down and item.ref in self.waiting:
                self.gone(self.waiting.pop(item.ref), item.reason)
            elif type(item) is Exit and item.pid in self.pids:
                self.early_reasons[item.pid] = item.reason

    def is_ours(self, item: Any) -> bool:
        if type(item) is Down:
            return item.ref in self.waiting
        return type(item) is Exit and item.pid in self.pids

    def gone(self, child: Child, reason: Any) -> None:
        assert child.pid is not None
        reason = self.early_reasons.get(child.pid, reason)
        if child.spec.shutdown_timeout == 0.0:
            expected = is_word(reason, KILLED)
        elif is_word(reason, NORMAL):
            expected = child.restart != "permanent"
        else:
            expected = is_shutdown(reason)
        if not expected:
            self.failures.append((child, reason))
        elif child.pid in self.me.node.counts.dropped:
            note_stopped(self.me, child, self.dropped)

    def yield_now(self) -> None:
        self.me.park(REPLY, self.me.node.clock.now())


# A node that stops ends its supervision trees gracefully, before it kills any process.


class Trees:
    """The hook through which a node stops its supervisors gracefully; each node has its own."""

    def __init__(self) -> None:
        self._hooked = threading.Lock()

    def hook(self, node: Node) -> None:
        """Have ``stop_trees`` called when the node stops. Calling this again does nothing."""
        if self._hooked.acquire(blocking=False):
            node.own(Unsupervised).add(node)
            node.before_stop(lambda _, seconds: stop_trees(node, seconds))


def become_supervisor() -> None:
    process.flag(trap_exit=True)
    node = current().node
    node.own(Trees).hook(node)


def stop_trees(node: Node, seconds: float) -> None:
    """Stop the supervisors at the top of their trees, the latest first, within ``seconds``."""
    until = node.clock.now() + seconds
    tops = [x.pid for x in list(node.procs.values()) if supervises(x) and not _below(node, x)]
    for pid in sorted(tops, key=lambda pid: pid.number, reverse=True):
        # The supervisor may have ended already, for example along with the process that started it.
        with suppress(CallExit):
            if not stop_in_time(pid, max(0.0, until - node.clock.now())):
                late = f"the supervisor {pid!r} did not stop within {seconds:.1f} s"
                report_late(node, pid, LOG, f"{node.name}: {late}; what is left of it is killed")


def stop_in_time(supervisor: Pid, seconds: float) -> bool:
    """Stop a tree gracefully; return whether it has ended in time. Raises ``CallExit``."""
    try:
        gen_server.stop(supervisor, SHUTDOWN, seconds)
    except CallTimeout:
        return False
    return True


def _below(node: Node, proc: Process) -> bool:
    """Return whether the process has a running supervisor or application among its ancestors."""
    for one in proc.ancestors:
        pid = one if isinstance(one, Pid) else node.names.whereis(one)
        if pid is not None and own_server(node.procs.get(pid)) is not None:
            return True
    return False
