"""The ``sys`` protocol between otpy and a BEAM: requests and answers in the form of the other side.

otpy names a request by its kind, such as "get_state", with one argument. Erlang has a term for it,
such as ``get_state`` or ``{debug, {log, get}}``.
"""

from typing import Any, Final

from otpy.terms.atom import Atom, charlist
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

# pyright: reportUnknownVariableType=false, reportUnknownArgumentType=false
# A term may have any type.

OK: Final = Atom("ok")
ERROR: Final = Atom("error")
# The kinds of requests. Their places in this tuple are parts of the tags of calls.
KINDS: Final = (
    "call",
    "get_state",
    "get_status",
    "replace_state",
    "suspend",
    "resume",
    "terminate",
    "change_code",
    "statistics",
    "log",
    "trace",
    "log_to_file",
    "install",
    "remove",
    "no_debug",
    "unknown",
)
_PLAIN: Final = ("get_state", "get_status", "suspend", "resume")
WRAPS_STATES: Final = 26  # the first release that answers with ``{ok, State}``, not the bare state
_STATES: Final = ("get_state", "replace_state")
_DEBUG: Final = ("statistics", "log", "trace", "log_to_file", "install", "remove")
_WORDS: Final = ("get", "print")  # arguments that are atoms


# Requests of otpy to a BEAM, and the answers to them.


def request_out(kind: str, argument: Any) -> Any:
    """Return Erlang's term for a request of otpy."""
    if kind in _PLAIN:
        return Atom(kind)
    if kind == "no_debug":
        return (Atom("debug"), Atom(kind))
    if kind in _DEBUG:
        if type(argument) is str and argument in _WORDS:
            argument = Atom(argument)
        elif kind == "log_to_file" and type(argument) is str:
            argument = charlist(argument)
        elif kind == "log" and type(argument) is int:
            argument = (True, argument) if argument else False
        return (Atom("debug"), (Atom(kind), argument))
    if kind == "change_code" and is_tuple(argument):
        return (Atom(kind), *argument)
    return (Atom(kind), argument)


def answer_in(kind: str, answer: Any, release: int) -> tuple[bool, Any]:
    """Return an answer of a BEAM as otpy's: whether it succeeded, and the value or the reason.

    A state that looks like an error counts as one, as it does on a BEAM before OTP 26.
    """
    match answer:
        case ("error", reason):
            return False, reason
        case _ if kind in _STATES and release < WRAPS_STATES:
            return True, answer
        case ("ok", value):
            return True, _counts(value) if kind == "statistics" else value
        case ("status", pid, ("module", module), [dictionary, state, parent, _, *parts]):
            return True, _status(pid, module, dictionary, state, parent, parts)
        case _:
            return True, None if answer == "ok" else answer


def _counts(value: Any) -> Any:
    if type(value) is not list:
        return value  # no_statistics
    found = _pairs(value)
    return {key: found.get(key, 0) for key in ("messages_in", "messages_out")}


def _pairs(items: Any) -> dict[str, Any]:
    """Return a property list as a dict, without entries of other forms."""
    pairs: dict[str, Any] = {}
    for item in items if type(items) is list else ():
        if is_tuple(item) and len(item) == 2 and isinstance(item[0], str):
            pairs.setdefault(str(item[0]), item[1])
    return pairs


def _status(
    pid: Any, module: Any, dictionary: Any, state: Any, parent: Any, parts: list[Any]
) -> dict[str, Any]:
    """Return what ``sys.get_status`` of otpy returns, from the parts of Erlang's answer.

    The last part has the sections that the behaviour shows. A section named ``data`` is a list of
    labelled values, whose labels are lists of characters.
    """
    shown_by: dict[str, Any] = {}
    sections: Any = parts[-1] if parts else []
    for section in sections if type(sections) is list else ():
        match section:
            case ("data", [*entries]):
                shown_by.update(_labelled(entries))
            case _:
                continue
    return {
        "pid": pid,
        "module": module,
        "status": state,
        "parent": parent,
        "dictionary": _pairs(dictionary),
        "state": shown_by.get("State"),
        "log": shown_by.get("Logged events", []),
    }


def _labelled(entries: list[Any]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for entry in entries:
        match entry:
            case ([*characters], value) if all(type(c) is int and c < 0x110000 for c in characters):
                found["".join(map(chr, characters))] = value
            case (str() as label, value):
                found[str(label)] = value
            case _:
                continue
    return found


# Requests of a BEAM to otpy, and the answers to them.


def request_in(request: Any) -> tuple[str, Any]:
    """Return kind and argument of a request that a BEAM has sent.

    A request that otpy does not know has the kind "unknown", and is its own argument.
    """
    match request:
        case str() if request in _PLAIN:
            return str(request), None
        case ("debug", "no_debug"):
            return "no_debug", None
        case ("debug", ("log", (True, int() as keep))):
            return "log", keep
        case ("debug", ("log_to_file", [*characters])):
            return "log_to_file", "".join(map(chr, characters))
        case ("debug", ("statistics", "get")):
            return "statistics", "get_with_times"
        case ("debug", (str() as kind, argument)) if kind in _DEBUG:
            return str(kind), str(argument) if isinstance(argument, Atom) else argument
        case ("terminate" | "replace_state" as kind, argument):
            return str(kind), argument
        case _:
            return "unknown", request


def answer_out(kind: str, ok: bool, value: Any, server: Any, release: int) -> Any:
    """Return otpy's answer to a request of a BEAM, as Erlang's ``sys`` expects it.

    ``server`` is the name or pid that a status shows.
    """
    if kind == "terminate":
        return OK  # the server has ended, and monitors give the reason
    if not ok:
        match value:
            case ("unknown_system_msg", ("unknown", request)):
                return (ERROR, (Atom("unknown_system_msg"), request))
            case ("callback_failed", why):  # a function of Erlang cannot be called here
                return (ERROR, (Atom("callback_failed"), str(why)))
            case _:
                return (ERROR, value)
    match kind:
        case "get_state" | "replace_state":
            return value if release < WRAPS_STATES else (OK, value)
        case "get_status":
            return _status_out(value, server)
        case "statistics" if value is not None:
            return (OK, _counts_out(value))
        case "log" if value is not None:
            return (OK, [_event_out(event) for event in value])
        case _:
            return OK if value is None else value


def _counts_out(value: Any) -> Any:
    if type(value) is str:
        return Atom(value)  # no_statistics
    return [
        (Atom("start_time"), _datetime(value["start_time"])),
        (Atom("current_time"), _datetime(value["current_time"])),
        (Atom("reductions"), 0),  # Python counts none
        *((Atom(key), value[key]) for key in ("messages_in", "messages_out")),
    ]


def _datetime(time: tuple[int, ...]) -> tuple[tuple[int, ...], tuple[int, ...]]:
    return time[:3], time[3:6]


def _event_out(event: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return an event of the log as Erlang's ``system_event()``."""
    match event:
        case ("in", ("$gen_call", caller, request)):
            return (Atom("in"), (Atom("$gen_call"), (caller, Atom("undefined")), request))
        case ("in", ("$gen_cast", request)):
            return (Atom("in"), (Atom("$gen_cast"), request))
        case (str(kind), *rest):
            return (Atom(kind), *rest)
        case _:
            return event


def _status_out(status: dict[str, Any], server: Any) -> Any:
    """Return the status of a server in the form that ``gen_server`` gives to it."""
    state, log, parent = Atom(status["status"]), status["log"], status["parent"]
    module: type = status["module"]
    pid: Pid = status["pid"]
    name = server.name if type(server) is At else server
    own = [key for key in status if key not in _COMMON]
    data = Atom("data")
    shown_by = [
        (Atom("header"), charlist(f"Status for {module.__qualname__} {name}")),
        (
            data,
            [
                (charlist("Status"), state),
                (charlist("Parent"), parent),
                (charlist("Logged events"), [_event_out(event) for event in log]),
            ],
        ),
        (data, [(charlist(key.capitalize()), status[key]) for key in own]),
    ]
    dictionary = [*status["dictionary"].items()]
    kind = (Atom("module"), Atom("gen_server"))
    return (Atom("status"), pid, kind, [dictionary, state, parent, [], shown_by])


_COMMON: Final = ("pid", "module", "status", "parent", "dictionary", "log")
