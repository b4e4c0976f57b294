"""The outgoing queue of one link: signals, runs of messages to one process, large messages.

A run names its sender and destination once, so that a stream costs little more than its payloads.
For large messages, see ``fragments.py`` and ``_machines/interleaving.py``.
"""

import itertools
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Literal

from otpy._distribution._machines.interleaving import Entry, LargeMessage, SendQueue
from otpy._distribution.codec.format import Buffer
from otpy._distribution.fragments import PIECE_BYTES, count, pieces
from otpy._distribution.frames import encode_run, frame, run_head
from otpy._distribution.lending import Loan
from otpy._runtime.counts import Traffic
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref

BATCH_MESSAGES, BATCH_BYTES = 512, 64 * 1024  # messages and bytes that are sent as one frame
BUSY_LIMIT = 1 << 20  # bytes that may wait for one peer before processes that send must wait
OVERLOAD_BYTES = 8 * BUSY_LIMIT  # bytes
MESSAGE_OVERHEAD = 24  # bytes that a message adds to the size of its run beside its own length
OutboxLock = AbstractContextManager[Any]
Dest = Pid | At | Ref
Pressure = Literal["busy", "free", "overloaded"]


class Run:
    """Consecutive messages or casts from one process to another.

    A run is ``open`` while it is the last item of its queue. Messages can then be appended until
    ``room`` is used up.
    """

    __slots__ = ("cast", "dest", "head", "open", "parts", "room", "sender")

    def __init__(self, sender: Pid, dest: Pid | At, cast: bool, data: bytes) -> None:
        self.head = run_head(sender, dest, cast)  # encoded now, so that the sender gets any error
        self.sender = sender
        self.dest = dest
        self.cast = cast
        self.parts: list[bytes] | tuple[bytes, ...] = [data]
        self.room = BATCH_BYTES - len(data) - MESSAGE_OVERHEAD
        self.open = True

    @property
    def size(self) -> int:
        """The approximate number of bytes."""
        return BATCH_BYTES - self.room


class Large:
    """A message that is sent in pieces."""

    __slots__ = ("left", "loan", "pieces", "sender")

    def __init__(self, number: int, sender: Pid | None, buffers: list[Buffer]) -> None:
        self.sender = sender
        self.left = count(buffers)
        self.loan = buffers if isinstance(buffers, Loan) else None
        self.pieces = pieces(number, buffers)


Item = bytes | Run | Large


def closed_run() -> Run:
    nobody = Pid(0, "", 0, 0)
    run = Run(nobody, nobody, False, b"")
    run.open = False
    return run


def _encoded(item: bytes | Run) -> bytes:
    return item if isinstance(item, bytes) else encode_run(item.head, item.parts)


def _size(item: bytes | Run) -> int:
    return len(item) if isinstance(item, bytes) else item.size


class Outbox:
    """The queue of one link. ``lock`` is the mesh's and must be held while the queue is used.

    ``on_pressure`` is called with the lock held: with "busy" when more than ``BUSY_LIMIT`` bytes
    wait, with "free" when less than half of that is left, and with "overloaded" when more than
    ``OVERLOAD_BYTES`` bytes wait. Large messages do not count. Instead, ``on_pressure`` is called
    with the sender of a large message, "busy" when it is queued and "free" when it has been sent,
    so that a process does not pile them up.
    """

    def __init__(self, lock: OutboxLock) -> None:
        self.lock = lock
        self.items: SendQueue[Item] = SendQueue()
        self.run: Run | None = None  # the last item of the queue, if it is an open run
        self.size = 0  # bytes that wait, without the open run and large messages
        self.full = False
        self.on_pressure: Callable[[Pressure, Pid | None], None] = lambda pressure, who: None
        self.traffic = Traffic()
        self._numbers = itertools.count()
        self._large_next = False

    def __bool__(self) -> bool:
        return bool(self.items)

    def add(
        self, sender: Pid | None, dest: Dest, buffers: list[Buffer], origin: Pid | None = None
    ) -> None:
        """Queue one encoded signal. The lock is held.

        ``origin`` is the process that sent a signal without a ``sender``, if that is known. The
        signal then need not wait for large messages of other processes.
        """
        self.close_run()
        data: Any = buffers[0]  # bytes: only the others can be views
        if len(buffers) > 1 or len(data) > PIECE_BYTES:
            large = Large(next(self._numbers) & 0xFFFFFFFF, sender, buffers)
            self._add(large, sender or origin, dest, True)
            if sender is not None:
                self.on_pressure("busy", sender)
            return
        size = len(data)  # first: a signal handler may run in a call, and queue something, too
        self.size += size
        if not self.items.lanes:
            self.items.queue.append(data)
        else:
            self._add(data, sender or origin, dest, False)
        if self.size > BUSY_LIMIT:
            self._press()

    def _add(self, item: Item, sender: Pid | None, dest: Dest, large: bool) -> bool:
        return self.items.add(Entry(item, sender, dest, type(dest) is Pid, large))

    def begin(self, sender: Pid, dest: Pid | At, cast: bool, data: bytes) -> Run:
        """Queue one encoded message or cast, as the first of a run. The lock is held."""
        self.close_run()
        run = Run(sender, dest, cast, data)
        if not self.items.lanes:
            self.items.queue.append(run)
            self.run = run
        elif self._add(run, sender, dest, False):
            self.run = run
        else:
            run.open = False
            size = run.size
            self.size += size
        if self.size > BUSY_LIMIT:
            self._press()
        return run

    def close_run(self) -> None:
        """Close the open run, so that nothing more is appended to it. The lock is held."""
        run, self.run = self.run, None
        if run is not None:
            run.open = False
            size = run.size
            self.size += size

    def _press(self) -> None:
        if not self.full:
            self.full = True
            self.on_pressure("busy", None)
        elif self.size > OVERLOAD_BYTES:
            self.on_pressure("overloaded", None)

    def _sent(self, size: int) -> None:
        self.size -= size
        if self.full and self.size < BUSY_LIMIT // 2:
            self.full = False
            self.on_pressure("free", None)

    def frame(self) -> bytes | None:
        """Take the next frame out of the queue, from any thread; None if nothing waits.

        Frames of small messages and pieces of large ones take turns.
        """
        items, taken = self.items, list[bytes | Run]()
        data: bytes | None = None
        large: Large | None = None
        with self.lock:
            self._large_next = not self._large_next
            lane = items.turn() if self._large_next or not items.queue else None
            if lane is not None:
                large, data = self._piece(lane)
            else:
                self._take(taken)
        if large is not None and large.loan is not None:
            large.loan.done()  # without the lock, because it wakes a process
        if data is None:
            if not taken:
                return None
            data = b"D" + frame([_encoded(item) for item in taken])
        self.traffic.sent += len(data)
        return data

    def _take(self, taken: list[bytes | Run]) -> None:
        items, size = self.items, 0
        while items.queue and len(taken) < BATCH_MESSAGES:
            item = items.queue[0]
            assert not isinstance(item, Large)
            size += _size(item)
            if taken and size > BATCH_BYTES:
                break
            if item is self.run:
                self.close_run()
            items.pop()
            if isinstance(item, Run):
                item.parts = tuple(item.parts)  # see ``Routing.stream``
            taken.append(item)
            self._sent(_size(item))

    def _piece(self, lane: LargeMessage[Item]) -> tuple[Large | None, bytes]:
        large = lane.item
        assert isinstance(large, Large)
        data = next(large.pieces)
        large.left -= 1
        if large.left:
            return None, data
        self.items.done(lane)
        if large.sender is not None:
            self.on_pressure("free", large.sender)
        return large, data
