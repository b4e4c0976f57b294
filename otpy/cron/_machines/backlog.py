"""The entries that have waiting slots, so that a transaction reads only those that can start.

Ready entries stand in one line for each combination of limits, so a function that is at its limit
holds up no other. An entry that has started a slot goes to the end of its line, and that line
behind the other lines, so a long backfill takes turns with the others. A replaced slot counts as
an entry.
"""

import heapq
from collections import Counter, OrderedDict
from collections.abc import Container, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from otpy.cron._machines.slots import Limit, Room, Terms, room_under, split_key, take_room


class _Waiting(NamedTuple):
    """What the backlog keeps of an entry's terms."""

    queue: str
    limits: tuple[Limit, ...]
    overlaps: bool


class Backlog:
    """The entries of one node that have waiting slots. Times are those of the ledger.

    ``terms`` needs to have an entry only when that entry joins the backlog.
    """

    def __init__(self, terms: Mapping[str, Terms]) -> None:
        self.terms = terms
        self.long: set[str] = set()  # entries with too many waiting slots to read them all
        self._entries: dict[str, _Waiting] = {}
        # Since when each entry is ready. A plain dict gets slow if it is emptied from the front.
        self._lines: dict[tuple[Limit, ...], OrderedDict[str, int]] = {}
        self._lengths = Counter[str]()  # the ready entries of each queue
        self._delayed: dict[str, int] = {}  # until when
        self._heap: list[tuple[int, str]] = []  # items that differ from ``_delayed`` are old

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, name: object) -> bool:
        return name in self._entries

    def names(self) -> list[str]:
        return [*self._delayed, *(name for line in self._lines.values() for name in line)]

    def put(self, name: str, ready_at: int, now: int) -> None:
        """Note when the first waiting slot of an entry may start. A ready entry keeps its place."""
        if (terms := self.terms.get(name)) is None:
            entry = self._entries[name]
        else:
            entry = _Waiting(terms.queue, terms.limits, terms.overlap == "allow")
        if ready_at > now or self._entries.get(name, entry).limits != entry.limits:
            self._leave_line(name)
        self._entries[name] = entry
        if ready_at <= now:
            self._delayed.pop(name, None)
            line = self._lines.setdefault(entry.limits, OrderedDict())
            self._lengths[entry.queue] += name not in line
            line[name] = ready_at
        elif self._delayed.get(name) != ready_at:
            self._delayed[name] = ready_at
            heapq.heappush(self._heap, (ready_at, name))

    def remove(self, name: str) -> None:
        self._leave_line(name)
        self._delayed.pop(name, None)
        self._entries.pop(name, None)

    def _leave_line(self, name: str) -> None:
        if name not in self._entries or name in self._delayed:
            return
        entry = self._entries[name]
        line = self._lines.pop(entry.limits)
        del line[name]
        self._lengths[entry.queue] -= 1
        if line:
            self._lines[entry.limits] = line

    def next_ready(self, now: int) -> int | None:
        """Line up the entries whose delay is over; return when the next delay ends."""
        while self._heap:
            at, name = self._heap[0]
            if self._delayed.get(name) == at:
                if at > now:
                    return at
                self.put(name, at, now)
            heapq.heappop(self._heap)
        return None

    def first(self, room: Room, running: Container[str]) -> Iterator[str]:
        """Yield the first entries of each line that can start a slot, as many as there is room."""
        left = dict(room)
        for limits, line in self._lines.items():
            for name in line:
                if room_under(limits, left) <= 0:
                    break
                if split_key(name)[0] not in running or self._entries[name].overlaps:
                    take_room(limits, left)
                    yield name

    def heads(self, most: int) -> Iterator[str]:
        for line in self._lines.values():
            yield from islice(line, most)

    def awaited(self, since: int) -> set[Limit]:
        """Return the limits of the lines whose first entry was already ready at ``since``."""
        return {
            limit
            for limits, line in self._lines.items()
            if next(iter(line.values())) <= since
            for limit in limits
        }

    def length(self, queue: str) -> int:
        """Return how many entries of a queue are ready."""
        return self._lengths[queue]
