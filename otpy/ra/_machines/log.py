"""The log of a member in memory: the entries after the latest snapshot, and a few before it."""

from bisect import bisect_right
from collections.abc import Sequence
from operator import itemgetter

import msgspec

from otpy.ra._machines.messages import MEMBERS, Entry, Membership, read_membership

TERM, KIND = itemgetter(0), itemgetter(1)


class Snapshot(msgspec.Struct, frozen=True):
    """The state after the entry at ``index``, with the membership that was in force there."""

    index: int
    term: int
    members: Membership
    data: bytes = b""


class Log:
    """Entries by their index.

    ``base`` is the index before the first of them, ``last`` that of the last one. ``members`` is
    the latest membership, committed or not. Every event reads these fields many times, so they are
    not properties.
    """

    __slots__ = ("base", "base_term", "entries", "last", "members", "memberships")

    def __init__(self, snapshot: Snapshot, entries: Sequence[Entry]) -> None:
        self.entries: list[Entry] = []
        self.replace(snapshot)
        self.append(entries)

    def replace(self, snapshot: Snapshot) -> None:
        """Drop all entries, because a snapshot stands for them."""
        self.base = self.last = snapshot.index
        self.base_term = snapshot.term
        self.entries.clear()
        # Where each membership begins. The first one was in force at ``base``.
        self.memberships: list[tuple[int, Membership]] = [(snapshot.index, snapshot.members)]
        self.members = snapshot.members

    @property
    def last_term(self) -> int:
        return self.entries[-1][0] if self.entries else self.base_term

    def term(self, index: int) -> int | None:
        at = index - self.base - 1
        if at == -1:
            return self.base_term
        return self.entries[at][0] if 0 <= at < len(self.entries) else None

    def between(self, first: int, last: int) -> list[Entry]:
        return self.entries[first - self.base - 1 : last - self.base]

    def latest(self, index: int, term: int) -> int:
        """Return the last index up to ``index`` whose entry is not of a later term."""
        count = bisect_right(self.entries, term, hi=max(0, index - self.base), key=TERM)
        return self.base + count

    def members_at(self, index: int) -> Membership:
        return next(
            (members for first, members in reversed(self.memberships) if first <= index),
            self.memberships[0][1],
        )

    def append(self, entries: Sequence[Entry]) -> None:
        if MEMBERS in map(KIND, entries):
            for index, (_, kind, data) in enumerate(entries, self.last + 1):
                if kind == MEMBERS:
                    self.members = read_membership(data)
                    self.memberships.append((index, self.members))
        self.entries += entries
        self.last += len(entries)

    def cut(self, first: int) -> None:
        del self.entries[first - self.base - 1 :]
        self.last = first - 1
        while self.memberships[-1][0] >= first:
            self.memberships.pop()
        self.members = self.memberships[-1][1]

    def drop(self, index: int) -> None:
        """Remove the entries up to ``index``, which a snapshot replaces."""
        if index <= self.base:
            return
        term = self.term(index)
        assert term is not None
        members = self.members_at(index)
        later = [one for one in self.memberships if one[0] > index]
        del self.entries[: index - self.base]
        self.base, self.base_term = index, term
        self.memberships = [(index, members), *later]
