"""Explains a state that a restart reuses. Nothing here changes what a server does."""

from functools import partial
from typing import Any

from otpy.terms.values import is_hashable, type_of

MAX_DEPTH = 4  # levels of a child's start call in which the state is looked for
REUSED_ARGUMENT = (
    "This state is the child's start argument, or a part of it, so a restart gets the same object "
    "with all its changes. For a fresh state, build the state in init"
)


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
