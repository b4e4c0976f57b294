"""The application controller: the process of a node that starts and stops applications.

The controller never waits for an application, so callbacks may themselves start and stop other
applications. An application's master notifies it when the start is complete, and exits when the
start fails or the application ends.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from otpy import gen_server, process
from otpy._behaviours._ends.servers import Unsupervised
from otpy._behaviours._internal_server import InternalServer, as_request
from otpy._behaviours.results import NoReply, Ok, Reply, Stop
from otpy._runtime._current import current, ends_caller
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.process_state import From
from otpy._runtime.reports import arguments, reason_of, shown_reason, with_report
from otpy.application._spec import Application, ApplicationSpec, Tables
from otpy.gen_server import reply
from otpy.terms.errors import AlreadyStarted, CallExit, Ignored, ProcessExit, StartError
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL, NORMAL, SHUTDOWN, Crash, is_shutdown, is_word
from otpy.terms.texts import shown
from otpy.terms.values import is_seconds, is_tuple

# Log records of applications (logger ``otpy.application``), in the words of Elixir.
#
# A start and a graceful end have level info, any other end has level error. Each record carries
# its data in ``record.otpy_report``.

LOG = logger("otpy.application")
STOPPED = "stopped"
NORMAL_START = "normal"  # the other types are those of distributed applications
NAME = "application_controller"
TYPES = ("temporary", "transient", "permanent")
Answer = tuple[bool, Any]
Phases = list[tuple[str, list[tuple[type[Application], Any]]]]
SHUTTING_DOWN: Answer = (False, "shutting_down")


def report_exited(name: str, reason: Any, kind: str) -> None:
    report = {
        "label": "application_exited",
        "application": name,
        "exited": reason,
        "type": kind,
    }
    graceful = is_word(reason, STOPPED) or is_shutdown(reason)
    level = logging.INFO if graceful else logging.ERROR
    LOG.log(level, "Application %s exited: %s", name, shown_end(reason), extra=with_report(report))


def shown_end(reason: Any) -> str:
    """Return an application's exit reason as text, with the callback that caused it."""
    match reason:
        case (str("bad_return"), ((cls, function, args), (str("EXIT"), why))):
            trace = f"\n{why.traceback_text}" if isinstance(why, Crash) else ""
            return f"{_shown_call(cls, function, args)} raised: {shown_reason(why)}{trace}"
        case (str("bad_return"), ((cls, function, args), value)):
            return f"{_shown_call(cls, function, args)} returned a bad value: {shown(value)}"
        case (why, (type() as cls, str() as function, args)) if is_tuple(args):
            return f"{_shown_call(cls, function, args)} returned an error: {_shown(why)}"
        case _:
            return _shown(reason)


def _shown(reason: Any) -> str:
    return shown(reason) if type(reason) is str else shown_reason(reason)


def _shown_call(cls: Any, function: Any, args: Any) -> str:
    return f"{cls.__module__}.{cls.__qualname__}.{function}({arguments(args)})"


# The process behind one running application: OTP's application master.
#
# The master runs the callbacks, is linked to the top process and ends after it. It exits with
# ("shutdown", ("application", reason)), from which the controller takes the reason. Any other
# exit reason means that the master was ended from outside.


def ended(reason: Any) -> tuple[str, tuple[str, Any]]:
    """Return the exit reason of a master whose application ended with ``reason``."""
    return (SHUTDOWN, ("application", reason))


@dataclass(slots=True)
class StartPlan:
    name: str
    cls: type[Application]
    args: Any
    controller: Pid
    phases: Phases


def phases_of(spec: ApplicationSpec, loaded: dict[str, ApplicationSpec]) -> Phases:
    """Return each start phase with the classes that run it, in order.

    The application comes first, then the included applications that have the same phase.
    """
    family: list[ApplicationSpec] = []
    waiting = list(spec.included_applications)
    while waiting:
        one = loaded.get(waiting.pop(0))
        if one is not None and one not in family:
            family.append(one)
            waiting = [*one.included_applications, *waiting]
    found: Phases = []
    for phase, args in spec.start_phases:
        runs = [(spec.mod[0], args)]
        for one in family:
            own = dict(one.start_phases)
            if phase in own and one.mod is not None:
                runs.append((one.mod[0], own[phase]))
        found.append((phase, runs))
    return found


@dataclass(slots=True)
class RunningApplication:
    job: StartPlan
    app: Application = field(default_factory=Application)
    top: Pid | None = None
    state: Any = None
    started: bool = False


class Master(InternalServer[RunningApplication], green=False):
    """The application master; it has a thread of its own, so that callbacks may block."""

    log = LOG
    title = "Application master"

    def _otpy_callback_class(self) -> type:
        return Application

    def init(self, job: StartPlan) -> Any:
        process.flag(trap_exit=True)
        return Ok(RunningApplication(job), continue_="start")

    def handle_continue(self, arg: Any, held: RunningApplication) -> Any:
        why = _call_start(held)
        for phase, runs in held.job.phases if why is None else []:
            for cls, args in runs:
                why = why or _phase(held, cls, (phase, NORMAL_START, args))
        if why is not None:
            return Stop(ended(why))
        held.started = True
        gen_server.cast(held.job.controller, ("started", held.job.name, process.self_pid()))
        return None

    def handle_cast(self, request: Any, held: RunningApplication) -> Any:
        if is_word(request, "stop"):
            return Stop(ended(STOPPED))
        return super().handle_cast(request, held)

    def handle_info(self, message: Any, held: RunningApplication) -> Any:
        match message:
            case Exit(Pid() as pid, reason) if pid == held.top:
                _prepare_stop(held)
                held.top = None
                return Stop(ended(reason))
            case _:
                return None  # for example the exit of a process that a callback linked

    def terminate(self, reason: Any, held: RunningApplication) -> None:
        me = current()
        if held.top is not None:
            _prepare_stop(held)
            me.node.deadline.pass_on(me.pid, held.top)
            process.exit(held.top, SHUTDOWN)
            process.receive(Exit, where=lambda exit_: exit_.pid == held.top)
        if held.started:
            _safely(held.app.stop, held.state)
        for pid in descendants(me.node, me.pid):
            process.exit(pid, KILL)


def _call_start(held: RunningApplication) -> Any:
    job = held.job
    callback = (job.cls, "start", (NORMAL_START, job.args))

    def run() -> Any:
        held.app = job.cls()
        return held.app.start(NORMAL_START, job.args)

    ok, result = _called(callback, run)
    if not ok:
        return result
    pid, state = result if is_tuple(result) and len(result) == 2 else (result, None)
    if not isinstance(pid, Pid):
        return ("bad_return", (callback, result))
    process.link(pid)
    held.top, held.state = pid, state
    return None


def _phase(held: RunningApplication, cls: type[Application], phase: tuple[str, str, Any]) -> Any:
    callback = (cls, "start_phase", phase)
    app = held.app if cls is held.job.cls else cls()
    ok, result = _called(callback, lambda: app.start_phase(*phase))
    if not ok:
        return result
    return None if result is None else ("bad_return", (callback, result))


def _called(callback: tuple[Any, ...], run: Callable[[], Any]) -> tuple[bool, Any]:
    """Return ``(True, result)``, or ``(False, reason)`` with OTP's reason if ``run`` raises."""
    try:
        return True, run()
    except Ignored:
        return False, ("bad_return", (callback, "ignore"))
    except StartError as failed:
        return False, (failed.reason, callback)
    except BaseException as error:  # any exception of a callback is a failed start
        if ends_caller(error):
            raise
        return False, ("bad_return", (callback, ("EXIT", reason_of(error))))


def _prepare_stop(held: RunningApplication) -> None:
    if held.started and (state := _safely(held.app.prep_stop, held.state)) is not None:
        held.state = state


def _safely(callback: Callable[[Any], Any], state: Any) -> Any:
    """Run a callback while stopping; log what it raises and go on stopping, as in OTP."""
    try:
        return callback(state)
    except ProcessExit as left:
        current()  # raises if the master was ended
        LOG.error("%s exited: %r", callback.__qualname__, left.reason)
    except BaseException as error:  # the rest of the application must still stop
        if ends_caller(error):
            raise
        LOG.exception("%s raised; the application goes on stopping", callback.__qualname__)
    return None


def descendants(node: Node, master: Pid) -> list[Pid]:
    """Return the processes that descend from ``master``, over at most nine generations."""
    return [proc.pid for proc in list(node.procs.values()) if master in proc.ancestors]


@dataclass(slots=True)
class ControllerState:
    tables: Tables
    masters: dict[Pid, str] = field(default_factory=dict[Pid, str])
    kinds: dict[str, str] = field(default_factory=dict[str, str])  # starting applications' types
    starters: dict[str, list[From]] = field(default_factory=dict[str, list[From]])
    stoppers: dict[str, list[From]] = field(default_factory=dict[str, list[From]])
    closers: list[From] = field(default_factory=list[From])
    deadline: float | None = None  # the deadline of ``stop_all``, once it has begun


class Controller(InternalServer[ControllerState], kernel=True):
    log = LOG
    title = "Application controller"

    def init(self, tables: Tables) -> Any:
        process.flag(trap_exit=True)
        for table in (tables.started, tables.running, tables.starting):
            table.clear()  # left by a controller that was killed; its masters ended with it
        return Ok(ControllerState(tables))

    def handle_call(self, request: Any, from_: From, state: ControllerState) -> Any:
        match as_request(request):
            case ("start", str(name), str(kind)) if kind in TYPES:
                answer = _begin_start(state, name, kind, from_)
            case ("stop", str(name), timeout) if timeout is None or is_seconds(timeout):
                answer = _stop(state, name, timeout, from_)
            case ("stop_all", seconds) if is_seconds(seconds):
                state.closers.append(from_)
                if state.deadline is None:
                    state.deadline = current().node.clock.now() + seconds
                _stop_next(state)
                answer = None
            case _:
                return super().handle_call(request, from_, state)
        return NoReply() if answer is None else Reply(answer)

    def handle_cast(self, request: Any, state: ControllerState) -> None:
        match request:
            case (str("started"), str(name), Pid() as pid) if (
                state.masters.get(pid) == name and name in state.tables.starting
            ):
                with state.tables.lock:
                    del state.tables.starting[name]
                    state.tables.running[name] = pid
                _started(state, name, state.kinds.pop(name))
            case _:
                pass  # from a master that has been killed since

    def handle_info(self, message: Any, state: ControllerState) -> None:
        match message:
            case Exit(Pid() as pid, (str("shutdown"), (str("application"), why)) | why) if (
                pid in state.masters
            ):
                _ended(state, state.masters.pop(pid), why)
            case (str("$kill"), str(name), Pid() as pid) if state.masters.get(pid) == name:
                text = f"application {name} did not stop in time; what is left is killed"
                current().node.deadline.report_loss(LOG, text)
                for one in (*descendants(current().node, pid), pid):
                    process.exit(one, KILL)
            case _:
                pass  # the timer of a master that has ended since, or the exit of another process


def _begin_start(state: ControllerState, name: str, kind: str, from_: From) -> Answer | None:
    """Begin a start; return the answer if it is known already, else None."""
    tables = state.tables
    if state.deadline is not None:
        return SHUTTING_DOWN
    if name in tables.starting:
        state.starters[name].append(from_)
        return None
    if name in tables.running:
        return False, ("already_started", name)
    with tables.lock:  # ``unload`` uses the same tables
        spec = tables.loaded.get(name)
        if spec is None:
            return False, ("not_loaded", name)
        lacking = _lacking(spec, tables)
        if lacking is not None:
            return False, lacking
        if spec.mod is None:
            tables.running[name] = None
        else:
            tables.starting[name] = None  # from now on it cannot be unloaded
    state.starters[name] = [from_]
    if spec.mod is None:
        _started(state, name, kind)
        return None
    cls, args = spec.mod
    job = StartPlan(name, cls, args, process.self_pid(), phases_of(spec, tables.loaded))
    state.kinds[name] = kind
    try:
        pid = gen_server.start_link(Master, job)
    except StartError as failed:  # the system has no more threads
        _ended(state, name, failed.reason)
        return None
    tables.starting[name] = pid
    state.masters[pid] = name
    return None


def _lacking(spec: ApplicationSpec, tables: Tables) -> tuple[str, str] | None:
    for needed in spec.applications:
        if needed in tables.running:
            continue
        if needed in tables.started:
            return ("not_running", needed)
        if needed not in spec.optional_applications or needed in tables.loaded:
            return ("not_started", needed)
    return None


def _started(state: ControllerState, name: str, kind: str) -> None:
    with state.tables.lock:
        state.tables.started[name] = kind
    node = current().node.name
    report = {"label": "application_started", "application": name, "started_at": node}
    LOG.info("Application %s started at %s", name, node, extra=with_report(report))
    _answer(state.starters.pop(name, []), (True, None))


def _stop(state: ControllerState, name: str, timeout: float | None, from_: From) -> Answer | None:
    """Begin a stop; return the answer if it is known already, else None."""
    tables = state.tables
    if name in state.stoppers:
        state.stoppers[name].append(from_)
        return None
    if name not in tables.started:
        return False, ("not_started", name)
    if name not in tables.running:  # it has crashed
        with tables.lock:
            del tables.started[name]
        return True, None
    return None if _begin_stop(state, name, timeout, [from_]) else (True, None)


def _begin_stop(
    state: ControllerState, name: str, timeout: float | None, from_: list[From]
) -> bool:
    """Begin to stop an application; return False if it has no process, so has stopped already."""
    tables = state.tables
    pid = tables.starting.get(name) or tables.running[name]
    if pid is None:
        _forget(state, name)
        return False
    state.stoppers[name] = from_
    current().node.deadline.pass_on(process.self_pid(), pid, timeout)
    gen_server.cast(pid, "stop")
    if timeout is not None:
        process.send_after(process.self_pid(), ("$kill", name, pid), timeout)
    return True


def _forget(state: ControllerState, name: str) -> None:
    """Remove an application that has stopped on request from the tables, and log its end."""
    tables = state.tables
    with tables.lock:
        tables.running.pop(name, None)
        kind = tables.started.pop(name, NORMAL)
    report_exited(name, STOPPED, kind)


def _ended(state: ControllerState, name: str, why: Any) -> None:
    """Handle the end of an application, whose master has exited or did not start."""
    tables = state.tables
    failed = name in tables.starting
    with tables.lock:
        tables.starting.pop(name, None)
        tables.running.pop(name, None)
    kind = state.kinds.pop(name) if failed else tables.started.get(name, "temporary")
    stoppers = state.stoppers.pop(name, None)
    if stoppers is not None and not failed:
        _forget(state, name)
    else:
        report_exited(name, why, kind)
        _answer(state.starters.pop(name, []), (False, why))
        stops_node = kind == "permanent" or (kind == "transient" and not is_word(why, NORMAL))
        if state.deadline is None and stops_node:
            label = "application_start_failure" if failed else "application_terminated"
            node = current().node
            LOG.critical("Node %s stops: (%s) %s: %s", node.name, label, name, shown_end(why))
            node.halt((label, name, why))
    _answer(stoppers or [], (True, None))
    if state.deadline is not None:
        _stop_next(state)


def _stop_next(state: ControllerState) -> None:
    """Stop the application that started last; if none is left, answer the callers of ``stop_all``.

    While other applications still run, it gets half of the remaining time, so that one that hangs
    leaves time for the others.
    """
    assert state.deadline is not None
    tables = state.tables
    left = max(0.0, state.deadline - current().node.clock.now())
    names = [*tables.running, *tables.starting]
    while names:
        name = names.pop()
        if name in state.stoppers or _begin_stop(state, name, left / 2 if names else left, []):
            return
    _answer(state.closers, (True, None))
    state.closers.clear()


def _answer(askers: list[From], answer: Answer) -> None:
    for from_ in askers:
        reply(from_, answer)


def controller() -> str:
    """Return the controller's name, after starting the controller if it does not run."""
    node = current().node
    if node.names.whereis(NAME) is None:
        tables = node.own(Tables)
        with tables.lock:
            hooked, tables.hooked = tables.hooked, True
        if not hooked:
            node.own(Unsupervised).add(node)
            node.before_stop(lambda _, seconds: stop_all(node, seconds))
        with suppress(AlreadyStarted):  # another process has just started it
            gen_server.start(Controller, tables, name=NAME)
    return NAME


def stop_all(node: Node, seconds: float) -> None:
    """Stop every application, the last started first; kill those that do not stop in time."""
    try:
        gen_server.call(NAME, ("stop_all", seconds), timeout=seconds + 1.0)
    except CallExit as failed:
        if failed.reason != "noproc":
            LOG.error("%s: the applications were not stopped: %s", node.name, failed)
