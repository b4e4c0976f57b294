"""Messages of other nodes in which some values cannot be read here.

Such a message is usually dropped. otpy's own servers read it with a ``Gap`` in place of each of
these values, so that the others still count (``_runtime/unreadable.py``). A gap stands alone or in
lists and tuples. Any other value that would hold a gap is a gap itself.
"""

from collections.abc import Callable, Sequence
from typing import Any

from otpy.terms.values import type_of


class Gap:
    """Stands for a value that cannot be read, for the reason ``why``.

    For an instance, ``values`` are its fields as they were written, and ``kind`` is its class if
    that is loaded.
    """

    why: str
    kind: type | None = None
    values: Sequence[Any] = ()
    read_again: Callable[[], Any]  # returns the value, or another gap


def gap_in(value: Any) -> Gap | None:
    if type_of(value) in (list, tuple):
        return next(filter(None, map(gap_in, value)), None)
    return value if issubclass(type_of(value), Gap) else None


def filled(value: Any) -> Any:
    """Return a value in which the gaps that can be read by now are filled."""
    kind = type_of(value)
    if kind in (list, tuple):
        items = [filled(item) for item in value]
        return items if kind is list else tuple(items)
    return value.read_again() if issubclass(kind, Gap) else value


def readable_reason(reason: Any) -> Any:
    gap = gap_in(reason)
    return reason if gap is None else ("unreadable", gap.why)
