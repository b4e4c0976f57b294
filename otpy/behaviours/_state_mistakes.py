"""Explains two common mistakes with a server's state. Nothing here changes what a server does."""

from functools import partial
from types import FunctionType
from typing import Any

from otpy.runtime._mistakes import AT_IMPORT, LOG, warning_named
from otpy.terms.values import is_hashable, type_of

STATE_LAST = ("handle_info", "handle_cast", "handle_continue")
MAX_DECORATORS = 20  # decorators to unwrap at most, because ``__wrapped__`` may form a cycle
MAX_DEPTH = 4  # levels of a child's start call in which the state is looked for
REUSED_ARGUMENT = (
    "This state is the child's start argument, or a part of it, so a restart gets the same object "
    "with all its changes. For a fresh state, build the state in init"
)


def warn_of_swapped_state(cls: type, behaviour: type) -> None:
    """Warn about callbacks that mistakenly take the state before the message.

    Only request methods take the state first. A callback that ``cls`` inherits from another
    subclass of ``behaviour`` is skipped, because it was checked with that class.
    """
    checked = [base for base in cls.__bases__ if issubclass(base, behaviour)]
    swapped: list[str] = []
    for name in STATE_LAST:
        callback = _definition(cls, name)
        is_new = all(callback is not _definition(base, name) for base in checked)
        if is_new and (message := _parameter_after_state(callback)):
            swapped.append(f"{name}(self, {message}, state)")
    if swapped:
        LOG.warning(
            "class %s seems to have swapped two parameters, so 'state' will get the message. Only "
            "request methods take the state first; write %s",
            cls.__qualname__,
            " and ".join(swapped),
            extra=warning_named("swapped_state_parameter") | {AT_IMPORT: True},
        )


def _definition(cls: type, name: str) -> object:
    return next(vars(one)[name] for one in cls.__mro__ if name in vars(one))


def _parameters(callback: object) -> tuple[str, ...]:
    """Return the names of a function's positional parameters, looking through its decorators.

    This avoids ``inspect``, whose slow import would delay every program that defines a server.
    """
    for _ in range(MAX_DECORATORS):
        if type(callback) is not FunctionType:
            break
        if "__wrapped__" not in vars(callback):
            return callback.__code__.co_varnames[: callback.__code__.co_argcount]
        callback = vars(callback)["__wrapped__"]
    return ()


def _parameter_after_state(callback: object) -> str | None:
    """Return ``x`` for a method like ``(self, state, x)``, whose parameters look swapped."""
    match _parameters(callback):
        # Accept ``handle_cast(self, state, old_state)``, where the message is itself a state.
        case [_, "state", second, *_] if "state" not in second.split("_"):
            return second
        case _:
            return None


def is_reused_argument(state: object, start: object) -> bool:
    """Return whether the state is a mutable part of ``start``, which a restart would reuse."""
    return _contains(start, state, MAX_DEPTH) and _seems_mutable(state)


def _contains(whole: Any, wanted: object, depth: int) -> bool:
    if whole is wanted or depth == 0:
        return whole is wanted
    kind = type_of(whole)
    if kind is partial:
        parts = [*whole.args, *whole.keywords.values()]
    elif kind is dict:
        parts = list(whole.values())
    elif kind is tuple or kind is list:
        parts = list(whole)
    else:
        return False
    return any(_contains(part, wanted, depth - 1) for part in parts)


def _seems_mutable(value: object) -> bool:
    """Guess whether a value is mutable. By convention, only immutable values hash by content."""
    if value is None or callable(value):
        return False
    return type_of(value).__hash__ is object.__hash__ or not is_hashable(value)
