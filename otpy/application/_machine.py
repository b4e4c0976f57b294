"""The start order of applications: each one after those that it needs.

This module knows applications only by name. The caller finds and loads them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Needs:
    """The applications that one needs to start; those in ``optional`` only if they are known."""

    applications: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Missing:
    """``app`` is not known. ``needed_by`` is None if the caller itself asked for ``app``."""

    app: str
    needed_by: str | None


@dataclass(frozen=True, slots=True)
class Circular:
    """Applications need each other: each in ``path`` needs the next, and the last is the first."""

    path: tuple[str, ...]


def start_order(
    wanted: Iterable[str], known: Mapping[str, Needs]
) -> tuple[str, ...] | Missing | Circular:
    """Return ``wanted`` and all that they need, in the order of ``application:ensure_all_started``.

    The needs of an application come before it, in the order in which it lists them.
    """
    order: dict[str, None] = {}
    for name in wanted:
        wrong = _visit(name, (), known, order)
        if wrong is not None:
            return wrong
    return tuple(order)


def _visit(
    name: str, above: tuple[str, ...], known: Mapping[str, Needs], order: dict[str, None]
) -> Missing | Circular | None:
    if name in order:
        return None
    if name in above:
        return Circular((*above[above.index(name) :], name))
    needs = known.get(name)
    if needs is None:
        return Missing(name, above[-1] if above else None)
    for needed in needs.applications:
        if needed in needs.optional and needed not in known:
            continue
        wrong = _visit(needed, (*above, name), known, order)
        if wrong is not None:
            return wrong
    order[name] = None
    return None
