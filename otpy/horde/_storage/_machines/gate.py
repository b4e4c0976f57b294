"""The *gate*, which holds a durable server's replies back until its changes are saved.

Each message that changes the state, the alarm, the tasks or the receipts produces a *snapshot*. A
*waiter* is an output, such as a reply, that must not leave before the save. Each waiter is attached
to the latest snapshot, and waiters are released in order when their snapshot is saved.

One save may cover many snapshots. The earlier snapshots are still kept as a fallback, because a
later message may crash the server or produce a state that the store refuses.
"""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from otpy.horde._storage._machines.books import NO_BOOKS, Books

Waiters = list[Any]


class Alarm(NamedTuple):
    """The time of a server's alarm, in seconds since 1970, and its unfinished attempts."""

    at: float | None = None
    failures: int = 0


NO_ALARM = Alarm()


@dataclass(slots=True, eq=False)
class Snapshot:
    """A server's state after one message.

    ``data`` and ``digest`` are None if the state cannot be encoded.
    """

    data: bytes | None
    digest: bytes | None
    alarm: Alarm
    # True if every change in this snapshot has a waiting caller, who can be told of a failed save.
    is_awaited: bool
    books: Books = NO_BOOKS
    waiters: Waiters = field(default_factory=Waiters)


class Gate:
    __slots__ = ("saved_alarm", "saved_books", "saved_digest", "unsaved")

    def __init__(self) -> None:
        self.saved_digest: bytes | None = None
        self.saved_alarm = NO_ALARM
        self.saved_books = NO_BOOKS
        self.unsaved: list[Snapshot] = []

    def latest(self) -> tuple[bytes | None, Alarm, Books]:
        if not self.unsaved:
            return self.saved_digest, self.saved_alarm, self.saved_books
        last = self.unsaved[-1]
        return last.digest, last.alarm, last.books

    def waiters(self) -> Waiters:
        return [waiter for snapshot in self.unsaved for waiter in snapshot.waiters]

    def is_due(self, wall: float) -> bool:
        times = self.saved_alarm.at, self.saved_books.wakes_at
        return any(at is not None and at <= wall for at in times)

    def has_saved(self, digest: bytes | None, alarm: Alarm, books: Books) -> bool:
        is_same = digest == self.saved_digest and alarm == self.saved_alarm
        return is_same and books is self.saved_books and digest is not None and not self.unsaved

    def add(self, new: Snapshot, room: int) -> None:
        """Keep the snapshot ``new``, unless nothing has changed since the previous snapshot.

        If ``room`` snapshots are unsaved already, ``new`` replaces the last of them.
        """
        last = self.unsaved[-1] if self.unsaved else None
        if new.data is not None and (new.digest, new.alarm, new.books) == self.latest():
            return
        if last is not None and (last.data is None or len(self.unsaved) >= room):
            new.waiters = last.waiters
            new.is_awaited &= last.is_awaited
            self.unsaved[-1] = new
        else:
            self.unsaved.append(new)

    def enter(self, waiters: Waiters) -> Waiters:
        """Hold ``waiters`` back until the latest snapshot is saved, or return them if it is."""
        if not self.unsaved:
            return waiters
        self.unsaved[-1].waiters += waiters
        return []

    def open_up_to(self, saved: Snapshot) -> Waiters:
        """Record a successful save, and return the waiters that may now be released."""
        count = self.unsaved.index(saved) + 1
        passing = [waiter for snapshot in self.unsaved[:count] for waiter in snapshot.waiters]
        del self.unsaved[:count]
        self.saved_digest = saved.digest
        self.saved_alarm = saved.alarm
        self.saved_books = saved.books
        return passing

    def take_waiters(self) -> Waiters:
        waiters = self.waiters()
        for snapshot in self.unsaved:
            snapshot.waiters = []
        return waiters
