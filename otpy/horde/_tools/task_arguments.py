"""The arguments of a saved task as an operator sees them, without their secrets.

Most secrets are recognized by their names, so each positional argument gets the name of its
parameter. If the deployed code does not reveal that name, the argument is hidden.
"""

from collections.abc import Iterable
from typing import Any

from otpy._behaviours._methods import MethodCall
from otpy._distribution.codec import DecodeError, decode, decoding
from otpy._distribution.codec.format import read
from otpy._distribution.codec.salvaging import salvaged
from otpy._distribution.codec.unpacking import missing_in
from otpy.horde._storage._machines.books import Task
from otpy.horde._tasks.secrets import named_arguments
from otpy.horde._tools.views import formats_status
from otpy.terms.plain import sendable
from otpy.terms.secrets import HIDDEN, HIDDEN_STATE, is_secret_name, redacted
from otpy.terms.texts import shown

MAX_ARGUMENTS = 30  # the most arguments that are shown for one task
MAX_TEXT = 1_000  # the most characters that are shown for one argument


def arguments_of(task: Task, cls: type | None) -> list[str]:
    """Return a text such as ``to='ann'`` for each argument. ``cls`` is the class of the key."""
    if _is_private(cls):
        return [HIDDEN_STATE]
    try:
        texts = decoding(_texts, task)
    except DecodeError as error:
        texts = [f"<unreadable: {error}>"]
    if len(texts) > MAX_ARGUMENTS:
        texts[MAX_ARGUMENTS:] = ["..."]
    return [sendable(redacted(text)) for text in texts]


def _is_private(cls: Any) -> bool:
    """Return whether a class hides values from reports. A class that is not loaded counts too."""
    return getattr(cls, "_otpy_hides_state", True) or formats_status(cls)


def _texts(task: Task) -> list[str]:
    if task.receiver is not None:
        _, (receiver, _), request = _parts(task.work)
        return [HIDDEN_STATE] if _is_private(receiver) else _of_request(request)
    if not task.work:  # a timer has no function, so show the arguments of its method
        return _of_request(_parts(task.then or b"")[0])
    function, args, keywords = _parts(task.work)
    return _positional(function, args, keywords) + _named(keywords)


def _parts(data: bytes) -> Any:
    """Decode a tuple, with placeholders for functions and classes that this node lacks."""
    try:
        return decode(data)
    except DecodeError:
        parts = salvaged(read(data))
        if type(parts) is not tuple:
            raise
        return [*parts]


def _of_request(request: Any) -> list[str]:
    return _named(request.arguments) if type(request) is MethodCall else [_argument_text(request)]


def _positional(function: Any, args: Iterable[Any], keywords: dict[str, Any]) -> list[str]:
    named = named_arguments(function, args, keywords)
    return [HIDDEN_STATE for _ in args] if named is None else _named(named)


def _named(arguments: dict[str, Any]) -> list[str]:
    if type(arguments) is not dict:  # a placeholder for arguments that could not be decoded
        return [_argument_text(arguments)]
    return [
        f"{name}={HIDDEN if is_secret_name(name) else _argument_text(value)}"
        for name, value in arguments.items()
    ]


def _argument_text(value: Any) -> str:
    gap = missing_in([value])
    return shown(value, MAX_TEXT) if gap is None else f"<unreadable: {gap.why}>"
