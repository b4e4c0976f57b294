"""The entries that have waiting slots, so that a transaction reads only those that can start.

Each queue has a line of entries that are ready. An entry that has started a slot goes to the end
of its line, so a long backfill takes turns with the others. A replaced slot counts as an entry.
"""

import heapq
from collections.abc import Container, Iterator, Mapping

from otpy.cron._machines.slots import Terms, split_key


class Backlog:
    """The entries of one node that have waiting slots. Times are those of the ledger."""

    def __init__(self, terms: Mapping[str, Terms]) -> None:
        self.terms = terms
        self.long: set[str] = set()  # entries with too many waiting slots to read them all
        self._lines: dict[str, dict[str, None]] = {}
        self._delayed: dict[str, int] = {}  # until when
        self._heap: list[tuple[int, str]] = []  # items that differ from ``_delayed`` are old

    def __len__(self) -> int:
        return len(self._delayed) + sum(map(len, self._lines.values()))

    def names(self) -> list[str]:
        """Return all entries."""
        return [*self._delayed, *(name for line in self._lines.values() for name in line)]

    def put(self, name: str, ready_at: int, now: int) -> None:
        """Note when the first waiting slot of an entry may start. A ready entry keeps its place."""
        line = self._lines.setdefault(self.terms[name].queue, {})
        if ready_at <= now:
            self._delayed.pop(name, None)
            line[name] = None
        elif self._delayed.get(name) != ready_at:
            line.pop(name, None)
            self._delayed[name] = ready_at
            heapq.heappush(self._heap, (ready_at, name))

    def remove(self, name: str) -> None:
        """Take an entry out of its line."""
        for line in self._lines.values():
            line.pop(name, None)
        self._delayed.pop(name, None)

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

    def first(self, room: Mapping[str, int], running: Container[str]) -> Iterator[str]:
        """Yield the first entries of each line that can start a slot, as many as there is room."""
        for queue, line in self._lines.items():
            left = room.get(queue, 0)
            for name in line:
                if left <= 0:
                    break
                if split_key(name)[0] not in running or self.terms[name].overlap == "allow":
                    left -= 1
                    yield name

    def length(self, queue: str) -> int:
        """Return how many entries of a queue are ready."""
        return len(self._lines.get(queue, ()))
