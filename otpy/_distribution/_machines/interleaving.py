"""The order in which items for one peer are sent, when some of them are large.

Small items are sent in the order in which they were added. Large items are sent in pieces, between
the small ones and in turn with each other, so a process does not wait for another's gigabyte. But
messages from one process to another must arrive in the order sent. So every item that may have to
arrive after a large one waits behind it, in its *lane*. An item without a known sender, such as a
reply or the report of a process's end, waits behind every lane that leads to its destination.
"""

from bisect import insort
from collections import deque
from collections.abc import Hashable

import msgspec


class Entry[T](msgspec.Struct):
    """An item, and the data that decide its order; ``pid`` is True if ``dest`` is a pid."""

    item: T
    sender: Hashable | None
    dest: Hashable
    pid: bool
    large: bool
    place: int = 0  # in the order of all added items


class LargeMessage[T](msgspec.Struct, eq=False):
    """The lane of a large item: the item, and those that must wait until all of it is sent."""

    item: T
    after: int  # the number of small items to be sent before it
    behind: list[Entry[T]] = msgspec.field(default_factory=list[Entry[T]])  # by place
    senders: set[Hashable] = msgspec.field(default_factory=set[Hashable])
    dests: set[Hashable] = msgspec.field(default_factory=set[Hashable])  # all items' destinations
    # The destinations of the items that have no sender.
    nameless: set[Hashable] = msgspec.field(default_factory=set[Hashable])
    vague: bool = False  # True if a destination is a name, which may be that of any process
    vague_nameless: bool = False

    def put(self, entry: Entry[T]) -> None:
        """Add a waiting entry by its place, because it may have waited in another lane before."""
        insort(self.behind, entry, key=lambda one: one.place)
        self.note(entry)

    def note(self, entry: Entry[T]) -> None:
        """Record the sender and destination of ``entry``, so that related entries wait too."""
        self.dests.add(entry.dest)
        self.vague = self.vague or not entry.pid
        if entry.sender is None:
            self.nameless.add(entry.dest)
            self.vague_nameless = self.vague_nameless or not entry.pid
        else:
            self.senders.add(entry.sender)

    def holds_back(self, entry: Entry[T]) -> bool:
        if entry.sender is None:
            return self.vague or not entry.pid or entry.dest in self.dests
        return (
            entry.sender in self.senders
            or self.vague_nameless
            or (not entry.pid and bool(self.nameless))
            or entry.dest in self.nameless
        )


class SendQueue[T]:
    """The items that wait for one peer.

    While ``lanes`` is empty, a caller may append small items directly to ``queue``.
    """

    def __init__(self) -> None:
        self.queue: deque[T] = deque()
        self.lanes: list[LargeMessage[T]] = []  # the oldest first
        self.popped = 0
        self._added = 0
        self._turn = 0

    def __bool__(self) -> bool:
        return bool(self.queue or self.lanes)

    def add(self, entry: Entry[T]) -> bool:
        """Add an item; return whether it is in ``queue``, where the caller may still extend it."""
        self._added += 1
        entry.place = self._added
        return self._add(entry)

    def _add(self, entry: Entry[T]) -> bool:
        # Choose the oldest lane that applies. Later entries related to this one then wait there
        # too.
        for lane in self.lanes:
            if lane.holds_back(entry):
                lane.put(entry)
                return False
        if not entry.large:
            self.queue.append(entry.item)
            return True
        lane = LargeMessage(entry.item, self.popped + len(self.queue))
        lane.note(entry)
        self.lanes.append(lane)
        return False

    def pop(self) -> T:
        self.popped += 1
        return self.queue.popleft()

    def turn(self) -> LargeMessage[T] | None:
        """Return a lane that may send a piece now, or None; the lanes take turns."""
        for _ in range(len(self.lanes)):
            self._turn = (self._turn + 1) % len(self.lanes)
            lane = self.lanes[self._turn]
            if lane.after <= self.popped:
                return lane
        return None

    def done(self, lane: LargeMessage[T]) -> None:
        """Remove the lane of a sent item, and add the entries behind it again, in their order."""
        self.lanes.remove(lane)
        for entry in lane.behind:
            self._add(entry)
