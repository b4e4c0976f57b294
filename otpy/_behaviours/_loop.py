"""The message loop that all behaviours share.

Rules:

- An exception or a bad result of a callback ends the process through ``terminate``.
- The reply of a ``Stop`` is sent after ``terminate``, that of a ``Reply`` before
  ``handle_continue``.
- A supervisor's stop lets a server finish its casts and run ``terminate``: see ``_orderly_end.py``.
- A system message does not change the timeout of the last result.
- A process owes an answer from ``take_call`` until it answers the call or passes it on. If the
  process dies before that, the call fails with the exit reason.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from enum import Enum
from math import inf
from traceback import clear_frames, walk_tb
from types import CoroutineType
from typing import Any, ClassVar, NoReturn

from otpy._behaviours import _sys_protocol
from otpy._behaviours._callback_module import CallbackModule
from otpy._behaviours._causes import pass_on_cause
from otpy._behaviours._coroutines import run_for
from otpy._behaviours._machines.supervision import Child
from otpy._behaviours._methods import MethodCall
from otpy._behaviours._orderly_end import OrderlyEnd
from otpy._behaviours._singleton import standby as _standby
from otpy._behaviours._singleton.holders import allowance_of, is_cluster_wide
from otpy._behaviours._singleton.lost_lease import LostLease, presumed_loss, works_under_lease
from otpy._behaviours._singleton.ticks import lease_for
from otpy._behaviours._sys_protocol import LEAVE, Debug
from otpy._behaviours.results import NoReply, Reply, Stop
from otpy._runtime._current import is_cancelled
from otpy._runtime._ending.term import has_lost_lease, has_lost_term
from otpy._runtime._watch.frames import is_frame_of_loop
from otpy._runtime._watch.interrupt import callback_of
from otpy._runtime._watch.stalls import Allowance
from otpy._runtime.delivery import answer
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import count_casts, dropped_text, hold, put_back, queued
from otpy._runtime.process_state import (
    ANY,
    SLEEP,
    Call,
    Cast,
    Effects,
    From,
    LastWork,
    Leave,
    Overflowed,
    Process,
    System,
    behaviour_of,
    failed_call,
)
from otpy._runtime.reports import (
    MAX_TEXT,
    Reporting,
    called,
    details,
    exception_line,
    facts,
    lost_terms,
    note_crash,
    reason_of,
    shown_reason,
    stands_for_another,
    unless_debug,
    with_report,
)
from otpy._runtime.scheduler import TimedOut
from otpy.terms.awaitables import is_awaitable
from otpy.terms.errors import CallExit, ProcessExit
from otpy.terms.messages import Exit, TypedEvent
from otpy.terms.names import Global
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, name_text
from otpy.terms.reasons import (
    KILLED,
    NOPROC,
    NORMAL,
    SHUTDOWN,
    STALL_LIMIT,
    Crash,
    is_demotion,
    is_shutdown,
    is_word,
)
from otpy.terms.secrets import HIDDEN_STATE
from otpy.terms.signals import Signal
from otpy.terms.texts import is_bad_result, shown, shown_result
from otpy.terms.values import is_tuple, type_of

LOGS = {
    "gen_server_terminate": logger("otpy.gen_server"),
    "gen_statem_terminate": logger("otpy.gen_statem"),
}
NOW = object()
ONLY_AT_DEBUG = "not shown; to see it, use --log-level debug, or set the logger 'otpy' to DEBUG"


class Continued(tuple[str, Any]):
    """The last message that reports show if ``handle_continue`` ended the process."""

    __slots__ = ()


class OwnItem:
    """Base of the items that a behaviour puts into its own mailbox, for callbacks of its own."""

    __slots__ = ()
    callback: ClassVar[str]  # its name, for reports


def report_termination(
    loop: "BehaviourLoop", reason: Any, error: BaseException | None, item: Any
) -> None:
    if loop.module._otpy_hides_state:
        _clear_locals(error)
    with Reporting(loop.proc.pid):
        status = _sys_protocol.formatted(
            loop,
            "terminate",
            {"message": _message(item), "reason": reason, "log": _sys_protocol.logged(loop)},
        )
        why, last = status["reason"], status["message"]
        if why is not reason:
            error = None  # format_status hides the reason, which the exception would show
        if LOGS[loop.label].isEnabledFor(logging.ERROR):
            _log_termination(loop, status, error, item)
        if isinstance(item, Cast) and is_tuple(last) and last[:1] == ("$gen_cast",):
            last = last[1]  # the event names the callback
        note_crash(loop.proc, why, error, _handler_of(loop, item), last)


def _clear_locals(error: BaseException | None) -> None:
    """Remove the variables from the frames of a traceback, where error trackers would read them."""
    if error is not None and error.__traceback__ is not None:
        error.__traceback__ = error.__traceback__.tb_next  # the loop's own frame still runs
    left, seen = [error], set[int]()
    while left:
        if (one := left.pop()) is not None and id(one) not in seen:
            seen.add(id(one))
            clear_frames(one.__traceback__)
            left += (one.__cause__, one.__context__)


def _log_termination(
    loop: "BehaviourLoop", status: dict[str, Any], error: BaseException | None, item: Any
) -> None:
    proc, log = loop.proc, LOGS[loop.label]
    why, last = status["reason"], status["message"]
    client = _client(item)
    lines = [*_first_lines(loop, why, error, item), *lost_terms(proc, error)]
    if item is not None:
        by = f" (from {client!r})" if client is not None else ""
        lines.append(f"Last message{by}: {shown(last, MAX_TEXT)}")
    own = {key: status[key] for key in loop.shown()}
    left_out = unless_debug(log, *(key for key in own if not _is_harmless(loop, key, own[key])))
    for key, value in own.items():
        if key not in left_out:
            lines.append(f"{key.capitalize()}: {shown(value, MAX_TEXT)}")
        elif key == loop.secret:
            lines.append(f"{key.capitalize()}: {ONLY_AT_DEBUG}")
    if not left_out and is_bad_result(why):
        lines.append(f"Returned: {shown(why[1], MAX_TEXT)}")
    casts = 0 if _has_supervisor_that_counts(loop) else count_casts(proc, has_crashed=True)
    if casts:
        lines.append(f"Mailbox: the process ends{dropped_text(casts, 'cast')}")
    if status["log"]:
        lines.append(f"Log: {shown(status['log'], MAX_TEXT)}")
    if client is not None and proc.node.is_here(client):
        caller = proc.node.procs.get(client)
        who = repr(client) if caller is None else called(caller)
        lines.append(f"Client {who} is {'alive' if caller is not None else 'dead'}")
    report: dict[str, Any] = {
        "label": loop.label,
        **facts(proc),
        "module": type(loop.module),
        "reason": why,
        "last_message": last,
        **own,
        "log": status["log"],
        "client": client,
        "crash_reason": error if type(why) is Crash and error is not None else why,
    }
    if casts:
        report["dropped_messages"] = casts
    if not left_out:
        lines += details(report)
    info = (type(error), error, error.__traceback__) if error is not None else None
    log.error("\n".join(lines), exc_info=info, extra=with_report(report, left_out))


def _is_harmless(loop: "BehaviourLoop", key: str, value: Any) -> bool:
    """Return whether a field of ``loop.shown`` is free of user data."""
    if key == loop.secret:
        return value is HIDDEN_STATE or (value is None and loop.starter is not None)
    return key == "state" and issubclass(type_of(value), (str, Enum))  # a state machine's


def _has_supervisor_that_counts(loop: "BehaviourLoop") -> bool:
    """Return whether the report of a supervisor will count the casts that a crash drops.

    That count is preferred, because it includes the casts that arrive during this report.
    """
    if loop.starter is not None:
        return False  # the supervisor does not know the pid of a child that fails to start
    parent = None if loop.parent is None else loop.proc.node.procs.get(loop.parent)
    return loop.as_child is not None or behaviour_of(parent).supervises


def _first_lines(
    loop: "BehaviourLoop", why: Any, error: BaseException | None, item: Any
) -> list[str]:
    """The first line names the failure, because log viewers group records by their first line."""
    title = f"{loop.title} {called(loop.proc)} terminating"
    cls = loop.module._otpy_callback_class()
    code = f"{class_name(cls)}.{_failed_callback(loop, cls, error, item)}"
    if raised := exception_line(why, error):
        return [f"{code} raised {raised}; {title}"]  # the report adds the traceback later
    reason = f"** {shown_reason(why)}"
    if is_tuple(why) and len(why) == 2 and is_word(why[0], "bad_return_value"):
        return [f"{code} returned a bad value; {title}", reason, expected(loop, item, why[1])]
    return [f"{class_name(cls)} has stopped abnormally; {title}", reason]


def _failed_callback(
    loop: "BehaviourLoop", cls: type, error: BaseException | None, item: Any
) -> str:
    """Return the name of the callback that has failed, which may also be ``terminate``."""
    frames = [] if error is None else [frame for frame, _ in walk_tb(error.__traceback__)]
    own = [frame for frame in reversed(frames) if not is_frame_of_loop(frame)]
    usual = _handler_of(loop, item) or ("init" if loop.starter is not None else "terminate")
    return callback_of(own, cls, None) or usual


def _handler_of(loop: "BehaviourLoop", item: Any) -> str | None:
    """Return the callback for an item, or None for the parent's exit, which reaches no handler."""
    return None if type(item) is Exit and loop.of_parent(item) else callback_for(item)


def _client(item: Any) -> Pid | None:
    """Return the caller that waits for the answer to the last message."""
    if isinstance(item, Call):
        return item.from_.pid
    from_ = getattr(item.type, "from_", None) if isinstance(item, TypedEvent) else None
    return None if from_ is None else from_.pid


def callback_for(item: Any) -> str | None:
    """Return the name of the callback that handles an item; None for ``init`` or ``terminate``."""
    match item:
        case None:
            return None
        case Call() | Cast() if type(item.request) is MethodCall:
            return item.request.name
        case Call():
            return "handle_call"
        case Cast():
            return "handle_cast"
        case Continued():
            return "handle_continue"
        case OwnItem():
            return item.callback
        case _:
            return "handle_event" if isinstance(item, TypedEvent) else "handle_info"


def expected(loop: "BehaviourLoop", item: Any, result: Any) -> str:
    callback = callback_for(item)
    name = f"{type(loop.module).__qualname__}.{callback}"
    if isinstance(item, Call) and result is None:
        return f"{name} returned None, so no case matches this request or a return is missing"
    if isinstance(item, Call):
        results, example = f"Reply, {loop.results} or Stop", "Reply(reply, new_state)"
    else:
        results, example = f"{loop.results}, Stop without a reply, or None", "NoReply(new_state)"
    text = f"{name} may return {results}; a timeout= is seconds of at least 0, or None"
    if isinstance(result, (NoReply, Reply, Stop)):
        return text
    return f"{text}. To change the state, change it in place or return {example}"


def _message(item: Any) -> Any:
    if isinstance(item, TypedEvent):
        return (item.type, item.content)
    if isinstance(item, Call):
        return item.request
    if isinstance(item, Cast):
        return ("$gen_cast", item.request)
    return "timeout" if isinstance(item, TimedOut) else item


class BehaviourLoop:
    """The part of the loop that all behaviours share: start, standby, ``sys`` and end."""

    __slots__ = (
        "arg",
        "as_child",
        "debug",
        "has_lease",
        "has_lost_cast",
        "holds_since",
        "idle_timeout",
        "is_async",
        "is_in_init",
        "is_terminating",
        "last_kind",
        "lost_lease",
        "module",
        "name",
        "orderly_end",
        "parent",
        "paused_timeout",
        "proc",
        "special",
        "standby",
        "starter",
        "starting_child",
        "suspended",
    )
    title = "GenServer"
    secret = "state"  # the field of ``shown`` that ``hide_state`` hides
    label = "gen_server_terminate"
    results = "NoReply"  # what a callback may return besides Reply, Stop and None, for reports

    def __init__(
        self, module: CallbackModule, arg: Any, parent: Pid | None, starter: From | None, name: Any
    ) -> None:
        self.arg: Any = arg
        self.parent = parent
        self.starter: From | None = starter
        self.name = name
        self.proc: Process = None  # type: ignore[assignment]  # set before the process starts
        self.idle_timeout: float | None = None
        self.paused_timeout: float | None = None  # ``idle_timeout`` as it was before ``suspend``
        self.as_child: Child | None = None  # the supervisor's record of this process
        self.starting_child: Child | None = None  # the child that this supervisor is starting
        # The time at which the process got its cluster-wide name or began its term.
        self.holds_since: float | None = None
        self.suspended = False
        self.standby: _standby.Standby | None = None
        self.has_lease = False  # True if each callback needs the lease of a term
        self.lost_lease: LostLease | None = None
        self.orderly_end: OrderlyEnd | None = None
        self.is_in_init = False
        self.is_terminating = False
        self.has_lost_cast = False  # True once the log has reported a cast that it lost in a stop
        self.last_kind: type[Any] = object  # the type of the latest item of the mailbox
        self.debug: Debug | None = None
        self.is_async = module._otpy_is_async
        self.special = False
        self.run(module)

    def run(self, module: CallbackModule) -> None:
        self.module: Any = module  # only the subclass knows its callbacks

    # Each behaviour implements these.

    def get_state(self) -> Any:
        """Return the state for ``sys.get_state``."""
        raise NotImplementedError

    def replace_state(self, state: Any) -> None:
        raise NotImplementedError

    def shown(self) -> dict[str, Any]:
        """Return the fields that status and reports show; ``format_status`` may change them."""
        return {"state": self.get_state()}

    def init_done(self, result: Any) -> Any:
        raise NotImplementedError

    def handle(self, item: Any) -> Any:
        raise NotImplementedError

    def run_terminate(self, reason: Any) -> Any:
        """Call the module's ``terminate``; return its result, which may be awaitable."""
        raise NotImplementedError

    @property
    def stands_by(self) -> bool:
        """True while this process waits to take over from another. Inspection tools show this."""
        return self.standby is not None

    # The runtime uses the members below. They are documented in the protocol ``LoopInterface`` in
    # ``_runtime/process_state.py``.

    @property
    def initial_call(self) -> str:
        beginning: str = self.module._otpy_initial_call()
        return beginning

    @property
    def instance_name(self) -> str | None:
        return None

    @property
    def needs_reserve(self) -> bool:
        # Read the flag from the class, because an attribute lookup on the user's object could run
        # the user's code during a stop.
        kind: type = type_of(self.module)
        return issubclass(kind, CallbackModule) and kind._otpy_needs_reserve

    @property
    def is_internal(self) -> bool:
        return stands_for_another(type_of(self.module)) and not self.module._otpy_runs_user_code

    @property
    def supervises(self) -> bool:
        kind = type_of(self.module)
        return stands_for_another(kind) and getattr(kind, "supervises", False) is True

    @property
    def finishes_on_shutdown(self) -> bool:
        """True if a supervisor's stop lets this server handle its casts and run ``terminate``."""
        is_running = self.starter is None and self.standby is None and not self.is_internal
        return is_running and self.module._otpy_terminate_on_shutdown is not False

    @property
    def must_finish_callback(self) -> bool:
        kind: Any = type_of(self.module)
        handles_cast = issubclass(self.last_kind, Cast) and self.proc.own_cast is None
        return bool(kind._otpy_ends_in_order) or handles_cast or self.proc.handling is not None

    @property
    def has_terminate(self) -> bool:
        kind: Any = type_of(self.module)
        is_own = not str(getattr(kind.terminate, "__module__", "")).startswith("otpy.")
        # A leader and a Pykka actor have callbacks for their end under other names.
        return is_own or (kind._otpy_ends_in_order and getattr(kind, "_otpy_every", None) is None)

    @property
    def cleanup_time(self) -> float:
        if self.as_child is None or self.is_internal:
            return 0.0
        if self.needs_reserve:
            return inf  # only the deadline limits a stage
        is_trapped = self.proc.trap_exit and self.has_terminate
        if not (is_trapped or self.module._otpy_ends_in_order or self.has_work_to_finish()):
            return 0.0
        seconds: float | None = self.as_child.spec.shutdown_timeout
        return inf if seconds is None else seconds

    @property
    def is_draining(self) -> bool:
        return self.orderly_end is not None and not self.is_terminating

    def proxied_methods(self, callback: str) -> Mapping[str, Any]:
        return {}

    def is_cast(self, item: Any) -> bool:
        kind: type = type_of(self.module)
        return issubclass(kind, CallbackModule) and kind._otpy_is_cast(item)

    def holds_reply(self, from_: From, value: Any) -> bool:
        return False

    def ends_in_order(self, sender: Pid) -> bool:
        module = self.module
        is_asked = module._otpy_ends_in_order is True or module._otpy_terminate_on_shutdown is True
        return is_asked and sender == self.parent

    def has_work_to_finish(self) -> bool:
        return self.finishes_on_shutdown and (self.has_terminate or self._has_casts())

    def _has_casts(self) -> bool:
        proc = self.proc
        if (proc.mailbox or proc.held) and any(map(self.is_cast, queued(proc))):
            return count_casts(proc, has_crashed=False) > 0  # 0 for the next step of a loop
        return issubclass(self.last_kind, Cast) and proc.waiting != ANY

    def begin_shutdown(self, signal: Leave) -> Effects:
        proc = self.proc
        effects = self.prepare_leave(signal)
        is_trapped = proc.trap_exit or self.ends_in_order(signal.sender)
        # A server that traps exits decides by itself what a request from a stranger means.
        if not self.finishes_on_shutdown or (is_trapped and signal.sender != self.parent):
            return effects
        is_ordinary = effects is None and not is_trapped
        if is_ordinary and not self.has_work_to_finish():
            return None
        time = proc.node.deadline.time_for_child(signal.sender, signal.seconds)
        if is_ordinary and not self.has_terminate and (has_lost_term(proc) or not time.drains):
            return None
        if self.orderly_end is None:
            self.orderly_end = OrderlyEnd(
                proc, signal.reason, time, self.has_terminate, is_trapped, effects is not None
            )
        self.special = True
        if not is_ordinary:
            return effects
        proc.append(System(From(proc.pid, 0, proc.pid), LEAVE, signal.reason))
        return []

    def prepare_leave(self, signal: Leave) -> Effects:
        """Return the signals to send if the behaviour has its own way to drain; else None."""
        return None

    def last_signals(self) -> list[Signal]:
        return []

    def end_of_pauses(self) -> float | None:
        end, proc = self.orderly_end, self.proc
        if end is None or self.is_terminating or end.has_own_drain or proc.trap_exit:
            return None
        # A tick, or a callback of a leader, may sleep for as long as the supervisor waits. So may a
        # callback that has seen a call with ``wait=True``, which no successor can get any more.
        if self.module._otpy_ends_in_order or any(one.tag < 0 for one in proc.taken_calls()):
            return None
        return -inf if end.is_over() else end.cutoff

    def prepare_exit(self, sender: Pid) -> None:
        """Let the parent's exit signal overtake the queued messages if a lease is lost.

        This runs on the sender's thread. otpy's own servers need their messages to stop.
        """
        if sender == self.parent and not self.is_internal and has_lost_lease(self.proc):
            self.hold_work(None)

    def hold_work(self, notice: Exit | None) -> None:
        """Hold messages back from now on, because a lease is lost. Any thread may call this."""
        if self.lost_lease is None or self.lost_lease.lapsed is not None:
            self.lost_lease = LostLease(self.proc, notice)
            self.special = True

    def needs_lease(self) -> bool:
        return not self.is_internal and works_under_lease(self.proc)

    def check_lease(self) -> None:
        """Hold messages back if a lease has lapsed, even if no exit signal has said so yet."""
        if self.lost_lease is None and (lost := presumed_loss(self.proc)) is not None:
            with self.proc.owned:  # the signal is handled under this lock
                self.lost_lease = self.lost_lease or lost
            lost.check_later()

    def release_work(self) -> None:
        lost, self.lost_lease = self.lost_lease, None
        if lost is not None:
            lost.stop_recording()
            self.mark()
            if not self.suspended:
                put_back(self.proc)

    # Holders that hang or run twice. Other threads call these methods.

    @property
    def stall_limit(self) -> float | None:
        limit: float | None = self.module._otpy_stall_limit
        return limit

    def allowance(self) -> Allowance:
        return allowance_of(self, None)

    def end_stalled(self, limit: float) -> str | None:
        """End the process, whose callback has exceeded ``stall_limit``; say so for the log."""
        self.proc.submit(Overflowed(self.proc.pid, (STALL_LIMIT, limit)))
        return "is ended"

    def runs_as(self) -> list[tuple[str, str]]:
        """Return the kind and text of each cluster-wide name or election whose work this does."""
        if not is_cluster_wide(self.name):
            return []
        return [("global" if isinstance(self.name, Global) else "via", str(name_text(self.name)))]

    # Start.

    def attach(self, proc: Process) -> None:
        self.proc = proc
        proc.take_call(self.starter)
        self.module._otpy_attach(proc, self.arg)

    def begin(self) -> Any:
        return self.run_init() if self.name is None else _standby.begin(self)

    def mark(self) -> None:
        """Update ``special`` after suspension, standby or debugging began or ended."""
        self.special = self.suspended or self.standby is not None or self.debug is not None
        # Read these last, because another thread may set them together with ``special``.
        if self.has_lease or self.lost_lease is not None or self.orderly_end is not None:
            self.special = True
        if self.proc.limit is not None:
            self.proc.limit.is_holding = self.suspended or self.standby is not None

    def begin_work(self) -> None:
        """Note that the process has its name, and that its first callback begins."""
        proc = self.proc
        if self.name is not None and is_cluster_wide(self.name):
            self.holds_since = proc.node.clock.now()
        if proc.term is not None and self.needs_lease():
            self.has_lease = self.special = True
        if proc.term is not None and getattr(self.module, "_otpy_every", None) is not None:
            lease_for(self)  # before ``init``, so that a rival cannot come and go unseen meanwhile
        proc.begin_callback()
        proc.node.stalls.expect(self.stall_limit)

    def run_init(self) -> Any:
        self.begin_work()
        self.is_in_init = True
        arg, self.arg = self.arg, None
        try:
            result: Any = self.completed(self.module.init(arg))
        except BaseException as error:  # noqa: BLE001 - the starter gets any failure of init
            self._init_failed(error)
        if self.is_async and is_awaitable(result):
            return self._init_async(result)
        self.is_in_init = False
        return self.init_done(result)

    async def _init_async(self, result: Any) -> None:
        try:
            result = await result
        except BaseException as error:  # noqa: BLE001 - the starter gets any failure of init
            self._init_failed(error)
        self.is_in_init = False
        again = self.init_done(result)
        if again is not None:
            await again

    def _init_failed(self, error: BaseException) -> NoReturn:
        if not self.proc.alive:
            raise ProcessExit(self.proc.reason)
        reason = reason_of(error)
        if not isinstance(error, ProcessExit):
            report_termination(self, reason, error, None)
            pass_on_cause(self.proc, reason, error)
        raise ProcessExit(reason) from None

    def quit(self, reason: Any, start_error: Any) -> NoReturn:
        """End before the loop begins; release the name, and fail the start with ``start_error``."""
        proc, starter = self.proc, self.starter
        self.starter = None
        with proc.owned:
            proc.release_call()
            effects = proc.die(reason)
        if starter is not None:
            failed = failed_call(starter, start_error, proc.pid)
            effects = [*(effects or ()), failed]
        proc.node.delivery.emit(effects)
        raise ProcessExit(reason)

    def answer_starter(self, ok: bool, value: Any) -> None:
        if self.as_child is not None and self.as_child.is_starting:
            self.note_started(self.as_child)
        starter, self.starter = self.starter, None
        if starter is not None:
            answer(self.proc, starter, ok, value)
        self.proc.release_call()

    def note_started(self, child: Child) -> None:
        """Let the supervisor know that a singleton's next end is no failed start."""
        if self.holds_since is None:
            child.stands_by()
        else:
            child.leads()

    # One item.

    def divert(self, item: Any, kind: type[Any]) -> Any:
        """Return ``NOW`` if the item must be handled now although ``special`` is set."""
        if (end := self.orderly_end) is not None and self._skips(item, kind, end):
            return None
        if self.debug is not None and kind is not System:
            self.debug.saw(item)
        if kind is System or (kind is Exit and self.of_parent(item)):
            return NOW
        if not self.suspended and self.standby is None:
            if self.has_lease:
                self.check_lease()
            if self.lost_lease is None or self.lost_lease.admits(item):
                return NOW
            self.lost_lease.holds_continue |= kind is Continued
            if kind is TimedOut:
                self.idle_timeout = None
        later = None
        if self.suspended or self.standby is None:
            hold(self.proc, item)
        else:
            later = _standby.handle(self, item)
        if self.proc.limit is not None:
            self.proc.limit.settle_held()
        return later

    def _skips(self, item: Any, kind: type[Any], end: OrderlyEnd) -> bool:
        """End a draining server if it is done or its time is over; return True to skip the item."""
        if kind is System and item.kind == LEAVE:
            self.proc.release_call()
            self.stop(end.reason, None)
        if kind is System or (kind is Exit and self.of_parent(item)):
            return False
        if end.has_own_drain and not self.is_cast(item):
            return False
        if end.admits_message():
            return False
        if kind is not TimedOut:
            hold(self.proc, item)  # so that a cast counts as dropped, and a call as not handled
        if not end.has_own_drain:
            self.stop(end.reason, None)
        return True

    def between_callbacks(self) -> None:
        """Let a shutdown end a chain of callbacks, which may have no end of its own."""
        if (end := self.orderly_end) is not None and end.is_over():
            self.stop(end.reason, None)
        self.proc.leave(SLEEP if end is None else ANY)
        if self.has_lease:
            self.check_lease()

    def completed(self, result: Any) -> Any:
        """Return a callback's result. A server that cannot await a coroutine waits for it here."""
        if type_of(result) is not CoroutineType or self.is_async:
            return result
        return run_for(self.proc, type_of(self.module), result, self.is_terminating)

    def completed_or_crash(self, result: Any, item: Any) -> Any:
        try:
            return self.completed(result)
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, item)

    def of_parent(self, item: Exit) -> bool:
        """``item.pid`` may be any value, because any process can send an ``Exit`` as a message."""
        return isinstance(item.pid, Pid) and item.pid == self.parent

    # The end.

    def bad_return(self, result: Any, item: Any) -> NoReturn:
        self.stop(("bad_return_value", self.unless_hidden(result)), item)

    def unless_hidden(self, result: Any) -> Any:
        """Return a callback's result for an exit reason; only its type if it may hold a secret."""
        hides = self.module._otpy_hides_state and result is not None
        return shown_result(result) if hides else result

    def crash(self, error: BaseException, item: Any) -> NoReturn:
        if not self.proc.alive:
            raise ProcessExit(self.proc.reason)
        if self.proc.ending.reason is not None and is_cancelled(error):
            raise ProcessExit(self.proc.ending.reason)  # the supervisor cancelled the callback
        stopped_too = isinstance(error, CallExit) and is_word(error.reason, SHUTDOWN, NOPROC)
        end = self.orderly_end
        is_shut_down = self.proc.ending.reason is not None or not (end is None or end.is_trapped)
        if stopped_too and is_shut_down:
            why = shown_reason(reason_of(error))
            text = f"{called(self.proc)} is shut down, and could not finish its callback: {why}"
            self.proc.node.deadline.report_loss(LOGS[self.label], text, logging.WARNING)
            if end is not None:
                self.stop(end.reason, None)
            raise ProcessExit(self.proc.ending.reason)
        self.stop(reason_of(error), item, error=error)

    def stop(
        self,
        reason: Any,
        item: Any,
        then: Callable[[], None] | None = None,
        error: BaseException | None = None,
    ) -> NoReturn:
        """Run ``terminate``, then ``then``, and end with ``reason``.

        If one of them fails, that is the reason instead.
        """
        last: Any = None
        self.is_terminating = True
        if (term := self.proc.term) is not None and is_word(reason, NORMAL):
            term.spare_last_tasks(self.proc)
        if type(item) is Exit and is_word(reason, NORMAL) and self.of_parent(item):
            self.module._otpy_parent_has_returned(self.proc)
        if self.proc.is_busy and (callback := self.proc.timing) is not None:
            callback.is_last = True
        self.proc.begin_callback()
        if self.suspended or self.lost_lease is not None:
            put_back(self.proc)  # ``terminate`` may receive it, as that of a supervisor does
        try:
            if self.standby is None:
                last = self.run_terminate(reason)
        except BaseException as failed:  # noqa: BLE001 - replaces the reason, as in OTP
            reason, error = self._terminate_failed(failed)
        if self.is_async and is_awaitable(last):
            raise LastWork(self._stop_async(last, reason, item, then, error), reason) from None
        self._exit(reason, item, then, error)

    async def _stop_async(
        self,
        last: Awaitable[Any],
        reason: Any,
        item: Any,
        then: Callable[[], None] | None,
        error: BaseException | None,
    ) -> NoReturn:
        try:
            await last
        except BaseException as failed:  # noqa: BLE001 - replaces the reason, as in OTP
            reason, error = self._terminate_failed(failed)
        self._exit(reason, item, then, error)

    def _terminate_failed(self, error: BaseException) -> tuple[Any, BaseException]:
        if not self.proc.alive:
            raise ProcessExit(self.proc.reason) from None
        return reason_of(error), error

    def _exit(
        self,
        reason: Any,
        item: Any,
        then: Callable[[], None] | None,
        error: BaseException | None,
    ) -> NoReturn:
        """Report the end if it is not graceful, call ``then``, and end with ``reason``."""
        # A stopping node kills all processes, and one may notice the end of its parent first.
        stopped = self.proc.node.state == "stopping" and is_word(reason, KILLED)
        if not (is_shutdown(reason) or is_demotion(reason) or stopped):
            report_termination(self, reason, error, item)
            if error is not None:
                pass_on_cause(self.proc, reason, error)
        if (term := self.proc.term) is not None and is_word(reason, NORMAL):
            term.spare_last_tasks(self.proc)  # those of ``terminate``
        if then is not None:
            then()
        raise ProcessExit(reason) from None
