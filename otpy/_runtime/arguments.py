"""The arguments of otpy's functions: checks, units, and options that functions share."""

import os
from collections.abc import Callable
from functools import wraps
from pathlib import Path
from types import UnionType
from typing import Any, TypeVar, cast

from otpy.terms._nesting import check_depth
from otpy.terms.errors import BadArgument
from otpy.terms.names import NODE_EXPECTED, is_node_name
from otpy.terms.pid import Pid, Ref
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown
from otpy.terms.values import (
    LARGEST_FLOAT,
    await_hint,
    in_seconds,
    is_hashable,
    is_instant,
    is_iterable,
    is_seconds,
    plain_number,
)

F = TypeVar("F", bound=Callable[..., Any])

# These functions convert a number to seconds, or raise ``BadArgument``.


def seconds(n: float) -> float:
    """Return ``n`` seconds as a float."""
    return float(check_number("seconds", plain_number(n)))


def minutes(n: float) -> float:
    """Return ``n`` minutes in seconds."""
    return 60.0 * check_number("minutes", plain_number(n))


def hours(n: float) -> float:
    """Return ``n`` hours in seconds."""
    return 3600.0 * check_number("hours", plain_number(n))


def options_of(main: Callable[..., object]) -> Callable[[F], F]:
    """Give a function that takes ``**options`` the keywords of ``main``, with their defaults.

    ``help`` shows them in the function's signature. An unknown option raises ``TypeError``.
    """

    from inspect import Parameter, signature  # takes 7 ms; most programs need no such function

    def complete(fn: F) -> F:
        own = signature(fn)
        *others, _ = own.parameters.values()  # the last one is ``**options``
        added = [
            parameter
            for name, parameter in signature(main).parameters.items()
            if parameter.kind is Parameter.KEYWORD_ONLY and name not in own.parameters
        ]
        complete_signature = own.replace(parameters=[*others, *added])
        defaults = {parameter.name: parameter.default for parameter in added}

        @wraps(fn)
        def completed(*args: Any, **given: Any) -> Any:
            for name in given:
                if name not in complete_signature.parameters:
                    text = f"{fn.__name__}() got an unexpected keyword argument {name!r}"
                    raise TypeError(text)
            return fn(*args, **{**defaults, **given})

        completed.__signature__ = complete_signature  # type: ignore[attr-defined]
        return cast("F", completed)

    return complete


def check_seconds(what: str, value: object) -> float:
    """Return the seconds of a number or ``timedelta`` of at least 0; else raise ``BadArgument``."""
    if (type(value) is float or type(value) is int) and 0 <= value <= LARGEST_FLOAT:
        return value  # a fast path for plain numbers
    if is_seconds(value := in_seconds(value)):
        return value
    raise BadArgument(f"{what}={shown(value)}; expected seconds, a number of at least 0")


def check_timeout(timeout: object) -> float | None:
    """Return what ``check_seconds`` does, or None for a wait without an end."""
    if (type(timeout) is float or type(timeout) is int) and 0 <= timeout <= LARGEST_FLOAT:
        return timeout  # a fast path for plain numbers
    return None if timeout is None else check_seconds("timeout", timeout)


def store_seconds(frozen: object, *names: str) -> None:
    """Replace each ``timedelta`` in these fields of a frozen dataclass by its seconds."""
    for name in names:
        object.__setattr__(frozen, name, in_seconds(getattr(frozen, name)))


def check_key(what: str, key: object) -> None:
    check_depth(key)
    if not is_hashable(key):
        raise BadArgument(f"{what}: key={shown(key)}; expected a value that has a hash")


def check_flag(what: str, value: object) -> None:
    if not isinstance(value, bool):
        raise BadArgument(f"{what}={shown(value)}; expected True or False")


def check_function(what: str, fn: object) -> None:
    if not callable(fn):
        raise BadArgument(f"{what}({shown(fn)}): expected a function")


def checked_node(node: object) -> str:
    if not is_node_name(node):
        raise BadArgument(f"node={shown(node):.80}; expected {NODE_EXPECTED}")
    return node


def check_number(what: str, value: object) -> float:
    if not is_instant(value):
        raise BadArgument(f"{what}({shown(value)}): expected a number")
    return value


def listed(what: str, nodes: object) -> list[Any]:
    if isinstance(nodes, (str, bytes)) or not is_iterable(nodes):
        raise BadArgument(f"{what}: nodes={shown(nodes)}; expected a list of nodes' names")
    return [*nodes]


def checked_ref(value: object, what: str) -> Ref:
    if not isinstance(value, Ref):
        raise BadArgument(f"{what}({shown(value)}): expected a Ref")
    return value


def check_wanted(types: tuple[object, ...], where: object) -> None:
    for kind in types:
        if not isinstance(kind, (type, UnionType)):
            raise BadArgument(f"receive: {shown(kind)}; expected the type of a message")
    if where is not None and not callable(where):
        raise BadArgument(f"receive: where={shown(where)}; expected a function of a message")


def checked_pid(value: object, what: str) -> Pid:
    if not isinstance(value, Pid):
        raise BadArgument(f"{what}({shown(value)}): expected a Pid{await_hint(value)}")
    return value


def typed_path(text: str) -> Path:
    """Return the path in a flag or variable, without a line end around it and with ``~`` expanded.

    A path that exists as it was typed is kept, because it may hold data. Raises ``ValueError``.
    """
    if os.path.exists(text):
        return Path(text)
    path = Path(trimmed(text))
    try:
        return path if os.path.exists(path) else path.expanduser()
    except RuntimeError:
        raise ValueError("the home directory is not known; expected a path without a ~") from None


def checked_path(what: str, value: Any) -> Path:
    """Return the directory that an option names, with ``~`` expanded; else raise ``BadArgument``.

    An empty text, such as the value of an unset variable, is refused: it would mean the current
    directory. A path that exists with a literal ``~`` is not expanded, because it may hold data.
    """
    given: object = value
    text = os.fspath(given) if isinstance(given, Path) else given
    if not isinstance(text, str) or not text.strip() or "\0" in text:
        raise BadArgument(
            f"{what}={shown(value):.80}; expected a str, a Path or None: a directory, no empty path"
        )
    path = Path(text)
    try:
        return path if os.path.exists(path) else path.expanduser()
    except RuntimeError as error:  # there is no such user, or no home
        raise BadArgument(
            f"{what}={shown(value):.80}: {error}; expected a path without a ~"
        ) from None
