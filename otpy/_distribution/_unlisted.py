"""Lets ``otpy ls`` find this user's local nodes that are not in the local directory.

A node whose strategies replace ``LocalDirectory`` must not be in that directory, because the other
local nodes would connect to it, even to a hidden entry. Such a node writes its entry to a second
directory instead, which only the commands and the observer read.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Self

from otpy._distribution._machines.dialing import Entry, merged
from otpy._distribution.directory import UNLISTED, Directory, user_directories
from otpy._distribution.strategies import Here
from otpy.terms.errors import NodeError


class Unlisted:
    """A strategy that finds nothing, and keeps the entry of its node in the second directory.

    It never fails, because the node works without the entry, as on a read-only file system.
    """

    def open(self, here: Here) -> Self:
        self.me = here.entry
        self.tables: list[Directory] = []
        for table in _directories(UNLISTED):
            # Adding can fail, for example if a node of another cluster has the same name.
            with suppress(OSError, NodeError):
                table.add(self.me)
                self.tables.append(table)
        return self

    def found(self) -> list[Entry]:
        """Return an empty list.

        The directory is read anyway, because reading restores this node's entry if it was deleted,
        and removes the entries of dead nodes.
        """
        _entries(self.tables)
        return []

    def leave(self) -> None:
        """Do nothing, because a node can be inspected while it drains."""

    def close(self) -> None:
        for table in self.tables:
            with suppress(OSError):
                table.remove(self.me)


class UnlistedNodes:
    """A strategy that finds ``names`` in the second directory, or all nodes if none are given."""

    def __init__(self, names: Collection[str]) -> None:
        self.names = names
        self.tables = _directories(UNLISTED)

    def found(self) -> list[Entry]:
        return _among(self.names, _entries(self.tables))


def is_listed(names: Collection[str]) -> bool:
    """Return whether the local directory lists one of ``names``.

    If ``names`` is empty, any node that is not hidden counts.
    """
    entries = _among(names, _entries(_directories("")))
    return any(names or not entry.hidden for entry in entries)


def _among(names: Collection[str], entries: list[Entry]) -> list[Entry]:
    return [entry for entry in entries if not names or entry.name in names]


def _directories(suffix: str) -> list[Directory]:
    try:
        return user_directories(suffix)
    except NodeError:
        return []


def _entries(tables: Iterable[Directory]) -> list[Entry]:
    answers: list[list[Entry]] = []
    for table in tables:
        with suppress(OSError, NodeError):
            answers.append(table.all())
    return merged(answers)
