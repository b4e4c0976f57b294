"""The changes of a key that are not saved yet, and the gate at which everything waits for them.

Each message that changes the state, the alarm or the books leaves a snapshot. A *waiter*, such as a
reply, stands behind the latest snapshot, and passes when that one is saved. They pass in order.

One save may cover many snapshots. The earlier ones are kept all the same, because a later message
may crash, or make a state that the store refuses.
"""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from otpy.horde._storage._machines.books import NO_BOOKS, Books

Waiters = list[Any]


class Alarm(NamedTuple):
    """When a key is woken, in seconds since 1970, and how many attempts have not finished."""

    at: float | None = None
    failures: int = 0


NO_ALARM = Alarm()


@dataclass(slots=True, eq=False)
class Snapshot:
    """The state after a message. ``data`` and ``digest`` are None if it cannot be encoded."""

    data: bytes | None
    digest: bytes | None
    alarm: Alarm
    is_awaited: bool  # True if a caller waits for each of its changes, and can get an error
    books: Books = NO_BOOKS
    waiters: Waiters = field(default_factory=Waiters)


class Gate:
    """The gate of one process."""

    __slots__ = ("saved_alarm", "saved_books", "saved_digest", "unsaved")

    def __init__(self) -> None:
        self.saved_digest: bytes | None = None
        self.saved_alarm = NO_ALARM
        self.saved_books = NO_BOOKS
        self.unsaved: list[Snapshot] = []

    def waiters(self) -> Waiters:
        """Return all that waits."""
        return [waiter for snapshot in self.unsaved for waiter in snapshot.waiters]

    def is_due(self, wall: float) -> bool:
        """Return whether the saved alarm or a saved task is due at a time."""
        times = self.saved_alarm.at, self.saved_books.wakes_at
        return any(at is not None and at <= wall for at in times)

    def has_saved(self, digest: bytes | None, alarm: Alarm, books: Books) -> bool:
        """Return whether nothing is unsaved, and the store has all three."""
        is_same = digest == self.saved_digest and alarm == self.saved_alarm
        return is_same and books is self.saved_books and digest is not None and not self.unsaved

    def add(self, new: Snapshot, room: int) -> None:
        """Keep a snapshot if it has a change. Without room, it replaces the one before it."""
        last = self.unsaved[-1] if self.unsaved else None
        digest = self.saved_digest if last is None else last.digest
        alarm = self.saved_alarm if last is None else last.alarm
        books = self.saved_books if last is None else last.books
        if new.data is not None and (new.digest, new.alarm, new.books) == (digest, alarm, books):
            return
        if last is not None and (last.data is None or len(self.unsaved) >= room):
            new.waiters = last.waiters
            new.is_awaited &= last.is_awaited
            self.unsaved[-1] = new
        else:
            self.unsaved.append(new)

    def enter(self, waiters: Waiters) -> Waiters:
        """Put waiters behind the snapshots so far; return them if there are none."""
        if not self.unsaved:
            return waiters
        self.unsaved[-1].waiters += waiters
        return []

    def open_up_to(self, saved: Snapshot) -> Waiters:
        """Forget a saved snapshot and those before it; return their waiters."""
        count = self.unsaved.index(saved) + 1
        passing = [waiter for snapshot in self.unsaved[:count] for waiter in snapshot.waiters]
        del self.unsaved[:count]
        self.saved_digest = saved.digest
        self.saved_alarm = saved.alarm
        self.saved_books = saved.books
        return passing

    def take_waiters(self) -> Waiters:
        """Remove and return all waiters. The snapshots stay."""
        waiters = self.waiters()
        for snapshot in self.unsaved:
            snapshot.waiters = []
        return waiters
