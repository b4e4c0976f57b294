"""Crash reports, as OTP prints them, through ``logging`` (logger ``otpy.process``).

Each record carries its data in ``record.otpy_report``. Only at level debug does a report show what
a process holds: its state, its mailbox and its dictionary. A process waits until its report is
logged, so that links and monitors fire after it.
"""

import logging
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from types import BuiltinFunctionType, FunctionType, MethodType
from typing import Any

from otpy._runtime._current import is_cancelled
from otpy._runtime._ending.origins import terms_of
from otpy._runtime.logger import LOG_THREAD, Logger, logger
from otpy._runtime.mailbox import queue_length, queued
from otpy._runtime.marks import uninterrupted
from otpy._runtime.process_state import NO_LOOP, Process, behaviour_of
from otpy._runtime.signal_handlers import own
from otpy._runtime.source_lines import drop_old_raises, places, steps_of
from otpy.terms._advice import ENDED_WITH_BLOCK
from otpy.terms.errors import CallExit, ProcessExit
from otpy.terms.names import Via
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, name_text, pid_text, plain, reason_text, sendable
from otpy.terms.reasons import NORMAL, Crash
from otpy.terms.secrets import LONGEST_SECRET, redacted_value
from otpy.terms.texts import shown, text_of, unwound
from otpy.terms.values import is_tuple, type_of

LOG = logger("otpy.process")
MAX_NEIGHBOURS = 15  # as in OTP
MAX_TEXT = 2_000  # characters of a state, a message or a dictionary in a report
MAX_HEADLINE = 200  # characters of an exception's text in the first line of a report
MAX_EVENT_TEXT = 500  # characters of a string in a telemetry event
MAX_CAUSES = 3  # chained exceptions in a telemetry event
# Seconds to wait before warning that children have ended with an ``attached`` block. There is no
# warning if the node stops in that time.
STOP_WAIT = 0.5
DETAILS = ("messages", "dictionary", "neighbours")  # the ``facts`` that only level debug shows


class Report(dict[str, Any]):
    """The data of a report, as scalars and redacted text: ``record.otpy_report``.

    Formatters and error trackers copy every item of this dict. So the values themselves are in
    ``originals``, which no copy or pickle has, and which only otpy and its test kit read.
    """

    __slots__ = ("originals",)

    def __init__(self, originals: dict[str, Any], left_out: Collection[str]) -> None:
        super().__init__(
            {key: _field(one) for key, one in originals.items() if key not in left_out}
        )
        self.originals = originals

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


def _field(value: Any) -> Any:
    kind = type_of(value)
    if kind is str:
        return text_of(redacted_value(value[: MAX_TEXT + LONGEST_SECRET]), MAX_TEXT)
    if value is None or kind in (bool, int, float):
        return plain(value)
    if issubclass(kind, BaseException):  # its repr may show more than its traceback does
        return reason_text(value, MAX_TEXT)
    return shown(value, MAX_TEXT)


def with_report(report: dict[str, Any], left_out: Collection[str] = ()) -> dict[str, Any]:
    """Return the ``extra`` argument that attaches a report to a log record.

    Only the test kit gets the items in ``left_out``.
    """
    return {"otpy_report": Report(report, left_out)}


def unless_debug(log: Logger, *keys: str) -> tuple[str, ...]:
    """Return the items that the report of a process leaves out: ``DETAILS`` and ``keys``."""
    return () if log.isEnabledFor(logging.DEBUG) else (*DETAILS, *keys)


def originals_of(record: logging.LogRecord) -> dict[str, Any]:
    """Return the values of a record's report. From another OS process, only their texts arrive."""
    report: dict[str, Any] = getattr(record, "otpy_report", {})
    return report.originals if isinstance(report, Report) else report


class Reporting:
    """Guard the code that makes and logs a report: a failure costs only the report.

    Afterwards the process waits for the handlers. If it is ended meanwhile, ``ProcessExit`` is
    raised.
    """

    __slots__ = ("pid",)

    def __init__(self, pid: Pid) -> None:
        self.pid = pid

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        try:
            if error is None:
                LOG_THREAD.wait()
        except ProcessExit:
            raise
        except BaseException as failure:  # noqa: BLE001 - a handler may raise anything
            error = failure
        if error is None or isinstance(error, ProcessExit):
            return False
        # The values in a report may run user code.
        LOG.error("a report on %r failed", self.pid, exc_info=error)
        return True


def function_name(fn: Any) -> str:
    """Return the name of a function for reports: ``module.qualname``.

    An inherited class method has the name of the class on which it is called, and a ``partial``
    has the name of its function.
    """
    return exact_name(without_arguments(fn))


def without_arguments(fn: Any) -> Any:
    while issubclass(type(fn), partial):
        fn = fn.func
    return fn


def exact_name(fn: Any) -> str:
    """Like ``function_name``, but keep two partials of one function apart, as an id must."""
    try:
        if type(fn) is MethodType and issubclass(type(fn.__self__), type):
            return f"{function_name(fn.__self__)}.{fn.__name__}"
        name = getattr(fn, "__qualname__", None) or shown(fn)
        return f"{getattr(fn, '__module__', '?')}.{name}"
    except own(BaseException):  # a callable may be an object with user code
        return shown(fn)


def code_name(fn: Any) -> str:
    """Like ``function_name``, but name a callable object by its class.

    The result shows no arguments or addresses, so it is the same for all runs of that code.
    """
    fn = without_arguments(fn)
    has_name = issubclass(type(fn), (type, FunctionType, MethodType, BuiltinFunctionType))
    return function_name(fn if has_name else type(fn))


def arguments(args: Any) -> str:
    return ", ".join(shown(arg) for arg in args)


def name_of(proc: Process) -> Any:
    """Return a process's local name, its ``instance_name``, or its ``Global`` or ``Via`` name."""
    loop = proc.server or NO_LOOP
    return proc.name or loop.instance_name or loop.name


def key_of(proc: Process) -> str | None:
    """Return a process's ``instance_name``, or else the key of its ``Via`` name, as text."""
    name = behaviour_of(proc).name
    text = behaviour_of(proc).instance_name
    if text is not None or type(name) is not Via:
        return text
    return name_text(name.key[1] if is_tuple(name.key) and len(name.key) > 1 else name.key)


def class_of(proc: Process) -> Any:
    """Return the callback class of a behaviour, or the user's function of another process."""
    module = (proc.server or NO_LOOP).module
    if module is None:
        return user_function(proc.fn)
    instance: object = module
    kind = type(instance)
    return module._otpy_callback_class() if stands_for_another(kind) else kind


def server_class(proc: Process) -> type | None:
    """Return the callback class of a behaviour, which may be otpy's own; None without one."""
    module: object = behaviour_of(proc).module
    return None if module is None else type(module)


def stands_for_another(kind: Any) -> bool:
    """Return whether the servers of a class may show another one, as those of supervisors do.

    Only otpy has such classes. Their metaclass is ``type``; any other may run user code.
    """
    return type(kind) is type and str(kind.__module__).startswith("otpy.")


def called(proc: Process) -> str:
    return shown(name_of(proc) or proc.pid)


def initial_call(proc: Process) -> str | None:
    """Return the value of ``process.info`` for the function that a process began with.

    Programs may compare this with an id, so a ``partial`` keeps its arguments. For a text, use
    ``first_function``.
    """
    if (server := proc.server) is not None:
        return server.initial_call
    fn = proc.fn
    return exact_name(getattr(fn, "__wrapped__", fn)) if fn is not None else None


def first_function(proc: Process) -> str | None:
    """Return the name of the function that a process began with; a behaviour's is its ``init``."""
    if (server := proc.server) is not None:
        module: Any = server.module
        is_own = stands_for_another(server_class(proc))
        return (module._otpy_shown_code() if is_own else None) or server.initial_call
    fn = proc.fn
    return function_name(user_function(fn)) if fn is not None else None


def shown_process(proc: Process) -> str:
    name = name_of(proc)
    return f"{shown(name) if name is not None else repr(proc.pid)} ({code_of(proc)})"


def code_of(proc: Process) -> str:
    """Return what a process runs. ``Mailer.init`` would read as the place where it hangs."""
    if (child := proc.os_process) is not None and child.command is not None:
        return child.command
    return (first_function(proc) or proc.kind).removesuffix(".init")


def user_function(fn: Any) -> Any:
    """Return the user's function behind a body of otpy's own or a ``partial``."""
    return without_arguments(getattr(fn, "__wrapped__", fn))


def shown_reason(reason: Any) -> str:
    """Return an exit reason as reports print it: ``(ValueError) text`` or ``(stop) 'reason'``."""
    cause, calls = unwound(reason)
    return f"{cause if type(cause) is Crash else f'(stop) {shown(cause, MAX_TEXT)}'}{calls}"


def exception_line(reason: Any, error: BaseException | None = None) -> str | None:
    """Describe the exception that has ended a process, like the last line of a traceback.

    The result is one short line. It is None if the process has ended without raising anything.
    """
    if isinstance(error, CallExit):
        kind, text = class_name(type(error)), text_of(error, MAX_TEXT)
    elif error is not None and type(reason) is Crash:
        kind, text = reason.type, reason.message
    else:
        return None
    return f"{kind}: {headline(text)}" if text else kind


def headline(text: str) -> str:
    line = text.strip().partition("\n")[0]
    return line if len(line) <= MAX_HEADLINE else f"{line[:MAX_HEADLINE]}..."


def facts(proc: Process) -> dict[str, Any]:
    """Return what OTP's crash reports say about a process; called by that process."""
    with proc.owned:
        found = {
            "pid": proc.pid,
            "registered_name": name_of(proc),
            "initial_call": first_function(proc),
            "ancestors": proc.ancestors,
            "message_queue_len": len(messages := queued(proc)),
            "messages": messages,
            "links": list(proc.links or ()),
            "dictionary": dict(proc.dictionary or {}),
            "trap_exit": proc.trap_exit,
            "status": "running",
        }
    return {**found, "neighbours": neighbours(proc)}


def neighbours(proc: Process) -> list[dict[str, Any]]:
    """Return the processes that die with this one: linked, at any distance, not trapping exits.

    Other threads may change their records meanwhile, so the values may be of different instants.
    """
    seen: dict[Pid, None] = {proc.pid: None}
    waiting = list(proc.links or ())
    found: list[dict[str, Any]] = []
    while waiting and len(found) < MAX_NEIGHBOURS:
        pid = waiting.pop(0)
        other = proc.node.procs.get(pid)
        if pid in seen or other is None or other.trap_exit:
            continue
        seen[pid] = None
        links = list(other.links or ())
        found.append(
            {
                "pid": pid,
                "registered_name": name_of(other),
                "initial_call": initial_call(other),
                "ancestors": other.ancestors,
                "message_queue_len": queue_length(other),
                "links": links,
                "trap_exit": False,
                "status": "waiting" if other.waiting else "running",
            }
        )
        waiting.extend(links)
    return found


def details(report: dict[str, Any]) -> list[str]:
    """Return the lines that level debug adds to the report of a process."""
    return [
        f"    Message Queue Length: {report['message_queue_len']}",
        f"    Messages: {shown(report['messages'], MAX_TEXT)}",
        f"    Links: {shown(report['links'], MAX_TEXT)}",
        f"    Dictionary: {shown(report['dictionary'], MAX_TEXT)}",
        f"    Trapping Exits: {report['trap_exit']!r}",
        f"    Status: {report['status']}",
        f"    Neighbours: {[near['pid'] for near in report['neighbours']]!r}",
    ]


def lost_terms(proc: Process, error: BaseException | None) -> list[str]:
    """Return a line for each term whose end may explain the crash of a process."""
    return [line for term in terms_of(proc) if (line := term.explain_crash(error))]


def report_crash(proc: Process, error: BaseException) -> None:
    """Report an exception that a process's code raised and did not catch."""
    with Reporting(proc.pid):
        if LOG.isEnabledFor(logging.ERROR):
            report = {
                "label": "process_crash",
                **facts(proc),
                "error": Crash.of(error),
                "crash_reason": error,
            }
            lines = [
                f"Process {called(proc)} raised an exception in {first_function(proc)}: "
                f"{exception_line(report['error'], error)}",
                *lost_terms(proc, error),
                f"    Ancestors: {shown(list(proc.ancestors))}",
            ]
            if LOG.isEnabledFor(logging.DEBUG):
                lines += details(report)
            LOG.error(
                "\n".join(lines),
                exc_info=(type(error), error, error.__traceback__),
                extra=with_report(report, unless_debug(LOG)),
            )
        note_crash(proc, None, error, short_name(proc.fn))


def short_name(fn: Any) -> str | None:
    """Return the name of the function in a process's body, as the callback of its crash."""
    name = getattr(user_function(fn), "__name__", None)
    return name if type(name) is str else None


def note_crash(
    proc: Process,
    reason: Any,
    error: BaseException | None,
    callback: str | None,
    message: Any = None,
) -> None:
    proc.node.counts.add("crashes")
    if error is None:
        cause: Any = reason.type if type(reason) is Crash else "exit"
        text, steps = reason_text(reason), None
    else:
        cause, text, steps = type(error), text_of(error, MAX_EVENT_TEXT), steps_of(error)
    last = None if message is None else shown(message, MAX_EVENT_TEXT)
    # The node keeps ``about``, so that must refer neither to the process nor to the exception.
    pid, name, kind = proc.pid, name_of(proc), class_of(proc)
    causes = _causes(error)

    def about() -> dict[str, Any]:
        return {
            "pid": pid_text(pid),
            "name": name_text(name),
            "callback": callback,
            "error": class_name(cause),
            "text": sendable(text),
            "causes": [sendable(line) for line in causes],
            "message": None if last is None else sendable(last),
            "stack": [] if steps is None else places(steps),
            "class": None if kind is None else _label(kind),
        }

    proc.node.events.emit_late("process_crashed", about, ())


def cause_of(error: BaseException) -> BaseException | None:
    """Return the exception that a traceback would print before this one."""
    return error.__cause__ if error.__suppress_context__ else error.__context__


def _causes(error: BaseException | None) -> list[str]:
    """Return a line for each exception that a traceback would print before this one."""
    lines: list[str] = []
    while error is not None and len(lines) < MAX_CAUSES:
        error = cause_of(error)
        if error is not None:
            lines.append(f"{class_name(type(error))}: {headline(text_of(error, MAX_EVENT_TEXT))}")
    return lines


def _label(code: Any) -> str:
    """Return the name of a class or function for a metric, which must not contain an address."""
    with suppress(BaseException):  # a callable object may have user code
        code = code if hasattr(code, "__qualname__") else type_of(code)
    return class_name(code)


# The end of a body: exit reasons from exceptions, and the report of a crash.


def reason_of(error: BaseException) -> Any:
    if isinstance(error, ProcessExit):
        return error.reason
    if isinstance(error, CallExit):
        return error.exit_reason
    drop_old_raises(error)
    return Crash.of(error)


def ends_as_asked(proc: Process, error: BaseException) -> bool:
    """Return whether a function raised because its shutdown cancelled it or closed its sockets."""
    if proc.ending.reason is None or proc.server is not None:
        return False
    return isinstance(error, OSError) or is_cancelled(error)


@uninterrupted
def outcome(proc: Process, error: BaseException | None) -> Any:
    """Return the exit reason of a body; report an exception that was no exit. Never raises."""
    if error is None:
        return NORMAL
    if isinstance(error, ProcessExit):
        return error.reason
    if ends_as_asked(proc, error):
        return proc.ending.reason
    reason = reason_of(error)
    if proc.alive:
        try:
            report_crash(proc, error)
        except ProcessExit:
            pass  # the process was ended while it waited for its report to be logged
    return reason


def warn_of_children(parent: Process) -> None:
    """Log the servers that end with an ``attached`` block, unless the node stops right after it."""
    node = parent.node
    children = [
        called(proc)
        for proc in map(node.procs.get, list(parent.links or ()))
        if proc and proc.trap_exit and behaviour_of(proc).parent == parent.pid
    ]

    def warn() -> None:
        if node.readiness.phase != "stopping":
            logger("otpy.node").warning(
                "%s: the end of an attached() block has stopped %s, which it had started with a "
                "link. %s",
                node.name,
                ", ".join(children),
                ENDED_WITH_BLOCK,
            )

    if children and not node.simulated:
        node.timers.call_later(STOP_WAIT, warn)
