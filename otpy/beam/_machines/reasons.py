"""Exit reasons as a BEAM has them.

otpy's own words, such as "normal", are atoms there. The crash of a Python process looks like that
of an Elixir process that raised, so Elixir logs it in the same way, with the lines of Python.
"""

import re
from math import isfinite
from typing import Any, Final

from otpy.beam._machines.classes import form_of
from otpy.beam._machines.etf import OPAQUE
from otpy.terms.atom import Atom, charlist, elixir
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import (
    KILL,
    KILLED,
    NOCONNECTION,
    NOPROC,
    NORMAL,
    SHUTDOWN,
    Crash,
)
from otpy.terms.texts import short_path, shown
from otpy.terms.values import is_list, is_mapping, is_tuple, type_of

WORDS: Final = {
    word: Atom(word)
    for word in (NORMAL, SHUTDOWN, KILL, KILLED, NOPROC, NOCONNECTION, "timeout", "nodedown")
}
MAX_FRAMES = 20  # frames of a stacktrace
MAX_TEXT = 1_000  # characters of a part that has no term
MAX_LEVELS = 20  # levels of a reason; a deeper part becomes a string
MAX_NAME_LENGTH = 200  # characters of a function's name
_AS_THEY_ARE: Final = frozenset((str, Atom, int, bool, type(None), bytes, Pid, Ref, At, *OPAQUE))
_PYTHON: Final = Atom("python")  # the module of each frame
_NO_FRAMES: tuple[Any, ...] = (_PYTHON, Atom("unknown"), 0, [])
_FRAME = re.compile(r'^  File "(.+)", line (\d+), in (.+)$', re.MULTILINE)
_ERROR = re.compile(r"\(([^\s()]+)\) (.*)", re.DOTALL)  # the message of a Python crash


class Outcome(tuple[Any, ...]):
    """The exit reason of a process that ran a function for a BEAM: the result of the function.

    No part of it becomes a string, because the caller would take that for the result.
    """

    __slots__ = ()


def reason_out(reason: Any) -> Any:
    """Return an exit reason for a BEAM. Parts that have no term become strings."""
    if type(reason) is str:
        return WORDS.get(reason, reason)
    if type_of(reason) is Outcome:
        return tuple(reason)
    if type_of(reason) is tuple and reason:
        return (reason_out(reason[0]), *[_part(item, 1) for item in reason[1:]])
    return _part(reason, 0)


def _part(value: Any, depth: int) -> Any:
    kind = type_of(value)
    if kind in _AS_THEY_ARE or form_of(kind) is not None:
        return value
    if kind is Crash:
        return _exception(value), _stacktrace(value.traceback_text)
    if depth < MAX_LEVELS:
        if kind is tuple or kind is list:
            items: list[Any] = [_part(item, depth + 1) for item in value]
            return tuple(items) if kind is tuple else items
        if kind is dict:
            pairs = value.copy().items()
            return {_part(key, MAX_LEVELS): _part(item, depth + 1) for key, item in pairs}
    return value if kind is float and isfinite(value) else shown(value, MAX_TEXT)


def _exception(crash: Crash) -> dict[Any, Any]:
    return {
        Atom("__struct__"): elixir("RuntimeError"),
        Atom("__exception__"): True,
        Atom("message"): str(crash),
    }


def _stacktrace(text: str) -> list[Any]:
    """Return the frames of a traceback for Elixir, which shows the latest call first.

    The list is never empty, because Elixir would not recognize the reason as an exception.
    """
    last = text[text.rfind("Traceback (most recent call last)") :]  # only the final exception
    frames = _FRAME.findall(last)[-MAX_FRAMES:]
    return [_frame(*frame) for frame in reversed(frames)] or [_NO_FRAMES]


def _frame(path: str, line: str, function: str) -> tuple[Any, ...]:
    place = [(Atom("file"), charlist(short_path(path))), (Atom("line"), int(line))]
    return _PYTHON, Atom(function[:MAX_NAME_LENGTH]), 0, place


def reason_in(reason: Any) -> Any:
    """Return an exit reason of a BEAM as Python has it.

    An Elixir exception with its stacktrace is a ``Crash``. That of a Python process is the
    ``Crash`` which it was on its own node.
    """
    if type(reason) is Atom:
        return str(reason) if reason in WORDS else reason
    if not is_tuple(reason) or not reason:
        return reason
    first = reason[0]
    if len(reason) == 2 and is_mapping(first) and "__exception__" in first and is_list(reason[1]):
        return _crash(first, reason[1])
    if type(first) is Atom or is_tuple(first):
        return (reason_in(first), *reason[1:])
    return reason


def _crash(error: Any, stacktrace: list[Any]) -> Crash:
    message = error.get("message")
    if type(message) is not str:
        parts = (
            f"{key}: {shown(value, 200)}"
            for key, value in error.items()
            if key not in ("__struct__", "__exception__")
        )
        message = ", ".join(parts)
    lines = "\n".join(f"  {_line(frame)}" for frame in stacktrace[:MAX_FRAMES])
    found = _ERROR.fullmatch(message)
    is_python = stacktrace and is_tuple(stacktrace[0]) and stacktrace[0][:1] == (_PYTHON,)
    if found is not None and is_python:
        return Crash(found[1], found[2], lines)
    return Crash(str(error.get("__struct__")), message, lines)


def _line(frame: Any) -> str:
    try:
        match frame:
            case (module, function, arity, [*place]):
                where = {name: value for name, value in place if isinstance(name, str)}
                file = where.get("file", "")
                path = file if isinstance(file, str) else "".join(map(chr, file))
                count = len(arity) if is_list(arity) else arity
                before = f"{path}:{where.get('line', 0)}: " if path else ""
                return f"{before}{str(module).removeprefix('Elixir.')}.{function}/{count}"
            case _:
                pass
    except TypeError, ValueError, OverflowError:  # a process may exit with any term as a frame
        pass
    return shown(frame, 200)
