"""The receiving side of the ``sys`` protocol.

Every request is answered. A process ends only by "terminate", or later, if its callbacks cannot
handle the state that ``replace_state`` has set.
"""

from collections import deque
from collections.abc import Callable
from pathlib import Path
from time import localtime
from typing import TYPE_CHECKING, Any

import msgspec

from otpy._behaviours._callback_module import CodeChangeRefused
from otpy._behaviours._singleton.name_term import NAME_LOST, stop_if_lost
from otpy._runtime._current import current, ends_caller
from otpy._runtime.delivery import answer_call
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import put_back
from otpy._runtime.marks import may_use_files
from otpy._runtime.process_state import Call, Cast, From, System, Timed
from otpy._runtime.reports import reason_of
from otpy._runtime.scheduler import TimedOut
from otpy.terms.errors import ProcessExit
from otpy.terms.messages import Timeout
from otpy.terms.secrets import HIDDEN_STATE, redacted, up_to_nested_secret
from otpy.terms.texts import text_of
from otpy.terms.values import is_tuple, is_whole

if TYPE_CHECKING:
    from otpy._behaviours._loop import BehaviourLoop


LEAVE = "$leave"  # the kind of ``System`` message that a server sends itself to defer its shutdown
LOG = logger("otpy.sys")
LOGGED = ("get", "print")  # requests to ``sys.log`` for the events that it has kept
WITH_TIMES = "get_with_times"  # a request to ``sys.statistics`` that a BEAM node makes
DONE = "done"  # the result of a debug function that wants no more events, as in OTP
DEFAULT_KEPT = 10  # events that ``sys.log`` keeps for True, as in OTP


def is_statistics(flag: object) -> bool:
    return isinstance(flag, bool) or (isinstance(flag, str) and flag == "get")


def is_log(keep: object) -> bool:
    if isinstance(keep, str):
        return keep in LOGGED
    return isinstance(keep, bool) or is_whole(keep, 0)


def is_path(path: object) -> bool:
    return path is False or (isinstance(path, str) and bool(path))


def is_debug_function(parts: object) -> bool:
    """Return whether ``parts`` is a request of ``sys.install``: id, function and state."""
    return is_tuple(parts) and len(parts) == 3 and callable(parts[1])


class Installed(msgspec.Struct, eq=False):
    """An installed debug function; without an id of its own, the function itself is the id."""

    id: Any
    function: Callable[[Any, tuple[Any, ...], Any], Any]  # returns its next state, or "done"
    state: Any


class Debug:
    """Counts, log, trace, file and functions of a process, which the output calls ``who``."""

    def __init__(self, who: Any) -> None:
        self.who = who
        self.counts: dict[str, int] | None = None
        self.counted_since: tuple[int, ...] = ()  # a local time, from the year to the second
        self.log: deque[tuple[Any, ...]] | None = None
        self.trace = False
        self.file: Path | None = None
        self.functions: list[Installed] = []

    @property
    def idle(self) -> bool:
        quiet = self.counts is None and self.log is None and self.file is None
        return quiet and not self.trace and not self.functions

    def saw(self, item: Any) -> None:
        if self.counts is not None:
            self.counts["messages_in"] += 1
        self._event(("in", _shape(item)))

    def answered(self, from_: From, reply: Any) -> None:
        if self.counts is not None:
            self.counts["messages_out"] += 1
        self._event(("out", reply, from_.pid))

    @may_use_files
    def _event(self, event: tuple[Any, ...]) -> None:
        if self.log is not None:
            self.log.append(event)
        if self.trace:
            self._print(event)
        if self.file is not None:
            self._write(self.file, event)
        for installed in list(self.functions):
            self._hand(installed, event)

    def line(self, event: tuple[Any, ...]) -> str:
        return redacted(up_to_nested_secret(f"*DBG* {self.who} {event!r}"))

    def _print(self, event: tuple[Any, ...]) -> None:
        try:
            print(self.line(event))
        except BaseException:  # a closed output or a user's ``__repr__`` must not end the process
            LOG.exception("%s is traced no more", self.who)
            self.trace = False

    def _write(self, path: Path, event: tuple[Any, ...]) -> None:
        # The file is opened for each event, so that none stays open when the process ends.
        try:
            with path.open("a", encoding="utf-8") as file:
                file.write(self.line(event) + "\n")
        except OSError as error:
            LOG.error("%s writes its events to no file any more: %s", self.who, error)
            self.file = None
        except BaseException:  # from a user's ``__repr__``, or for text that is not valid Unicode
            LOG.exception("%s writes its events to no file any more", self.who)
            self.file = None

    def _hand(self, installed: Installed, event: tuple[Any, ...]) -> None:
        try:
            state = installed.function(installed.state, event, self.who)
        except BaseException as error:
            if ends_caller(error):
                raise
            # As in OTP it is removed, because it must not end the process that it watches.
            LOG.exception("the debug function %r of %s is removed", installed.id, self.who)
            state = DONE
        if isinstance(state, str) and state == DONE:
            self.functions.remove(installed)
        else:
            installed.state = state

    def configure(self, kind: str, request: Any) -> tuple[bool, Any]:
        match kind:
            case "statistics" if request == WITH_TIMES or is_statistics(request):
                return True, self._statistics(request)
            case "log" if is_log(request):
                return True, self._keep_events(request)
            case "trace" if isinstance(request, bool):
                self.trace = request
            case "log_to_file" if is_path(request):
                return self._use_file(request)
            case "install" if is_debug_function(request):
                # As in OTP, the newest function is called first, and a known id changes nothing.
                if not any(one.id == request[0] for one in self.functions):
                    self.functions.insert(0, Installed(*request))
            case "remove":
                self.functions = [x for x in self.functions if request not in (x.id, x.function)]
            case _:
                return False, ("unknown_debug", (kind, request))
        return True, None

    def _statistics(self, request: Any) -> Any:
        now = localtime(current().node.clock.wall())[:6]
        if request in ("get", WITH_TIMES):
            if self.counts is None:
                return "no_statistics"
            times = {"start_time": self.counted_since, "current_time": now}
            return dict(self.counts) if request == "get" else {**self.counts, **times}
        self.counts = {"messages_in": 0, "messages_out": 0} if request else None
        self.counted_since = now
        return None

    def _keep_events(self, request: Any) -> Any:
        kept = list(self.log or ())
        if request == "get":
            return kept
        if request == "print":
            for event in kept:
                print(self.line(event))
        else:
            keep: int = DEFAULT_KEPT if request is True else int(request)
            self.log = deque(kept, maxlen=keep) if keep else None
        return None

    @may_use_files
    def _use_file(self, path: Any) -> tuple[bool, Any]:
        try:
            if path:
                Path(path).write_text("", encoding="utf-8")
            self.file = Path(path).absolute() if path else None
        except (OSError, ValueError) as error:  # ValueError: no file can have that name
            return False, ("open_file", str(error))
        return True, None


def _shape(item: Any) -> Any:
    match item:
        case Call(from_, request):
            return ("$gen_call", from_.pid, request)
        case Cast(request):
            return ("$gen_cast", request)
        case TimedOut():
            return Timeout()
        case Timed(message):
            return message
        case _:
            return item


def handle(loop: "BehaviourLoop", item: System) -> None:
    proc = loop.proc
    if item.kind == LEAVE:
        raise ProcessExit(item.request)
    if item.kind == NAME_LOST:
        stop_if_lost(loop, item)
        return
    proc.take_call(item.from_)
    if item.kind == "terminate":
        loop.stop(item.request, None)  # the caller gets the exit reason as its answer
    answer_call(proc, item.from_, *_ask(loop, item.kind, item.request))


def _ask(loop: "BehaviourLoop", kind: str, request: Any) -> tuple[bool, Any]:
    match kind:
        case "get_state":
            return True, loop.get_state()
        case "replace_state":
            try:
                loop.replace_state(request(loop.get_state()))
            except BaseException as error:  # noqa: BLE001 - goes to the caller; the state stays
                return False, ("callback_failed", reason_of(error))
            return True, loop.get_state()
        case "suspend":
            if not loop.suspended:
                loop.suspended = True
                loop.paused_timeout, loop.idle_timeout = loop.idle_timeout, None
            return True, None
        case "resume":
            if loop.suspended:
                loop.suspended = False
                loop.idle_timeout = loop.paused_timeout  # so the timeout starts over
                put_back(loop.proc)
            return True, None
        case "get_status":
            return True, status(loop)
        case "change_code" if is_tuple(request):
            if loop.suspended and len(request) == 3 and isinstance(request[0], type):
                return _change_code(loop, *request)
            return False, ("unknown_system_msg", ("change_code", *request))
        case "no_debug":
            loop.debug = None
            return True, None
        case "statistics" | "log" | "trace" | "log_to_file" | "install" | "remove":
            return _debugged(loop, kind, request)
        case _:
            unknown = kind if request is None else (kind, request)
            return False, ("unknown_system_msg", unknown)


def _debugged(loop: "BehaviourLoop", kind: str, request: Any) -> tuple[bool, Any]:
    debug = loop.debug = loop.debug or Debug(loop.proc.name or loop.proc.pid)
    try:
        return debug.configure(kind, request)
    except BaseException as error:  # noqa: BLE001 - from code of the caller, which gets it
        return False, ("EXIT", reason_of(error))
    finally:
        if debug.idle:
            loop.debug = None


def status(loop: "BehaviourLoop") -> dict[str, Any]:
    shown = formatted(loop, "normal", {"log": logged(loop)})
    return {
        "pid": loop.proc.pid,
        "module": type(loop.module),
        "status": "suspended" if loop.suspended else "running",
        "parent": loop.parent,
        "dictionary": dict(loop.proc.dictionary or {}),
        **{key: shown[key] for key in (*loop.shown(), "log")},
    }


def formatted(loop: "BehaviourLoop", why: str, status: dict[str, Any]) -> dict[str, Any]:
    """Return ``status`` and the state as the module's ``format_status`` shows them."""
    own = loop.shown()
    whole = {**own, **status}
    if loop.module._otpy_hides_state:
        whole |= {key: HIDDEN_STATE for key in own if key == loop.secret} | {"log": []}
    try:
        return {**whole, **loop.module.format_status(why, dict(whole))}
    except BaseException as error:  # noqa: BLE001 - a broken format_status must hide neither a crash nor the status
        broken = f"{type(loop.module).__qualname__}.format_status raised {type(error).__name__}"
        return {**whole, **dict.fromkeys(own, f"{broken}: {text_of(error)}")}


def logged(loop: "BehaviourLoop") -> list[Any]:
    return list(loop.debug.log or ()) if loop.debug is not None else []


def _change_code(
    loop: "BehaviourLoop", module: type[Any], old_vsn: Any, extra: Any
) -> tuple[bool, Any]:
    try:
        if loop.standby is not None:  # ``init`` has made no state yet
            loop.run(loop.module._otpy_succeeded_by(module))
            return True, None
        changed, state = loop.module._otpy_changed_to(module, old_vsn, loop.get_state(), extra)
    except CodeChangeRefused as refused:
        return False, refused.reason
    except BaseException as error:  # goes to the caller; callbacks and state stay
        if not loop.proc.alive:
            raise
        return False, ("EXIT", reason_of(error))
    loop.run(changed)
    loop.replace_state(state)
    return True, None
