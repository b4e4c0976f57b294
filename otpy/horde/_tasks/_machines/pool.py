"""The places for runs of one kind, and the queues in which keys wait for them.

Each function has a queue, and so has each receiver of saved requests. A queue is ordered by the
time since which its tasks are due, and the queues are served in turn.

A free place is *offered* to the next key, and held for it, because that key may have to start
first. The key then leaves its queues, takes the places that it can, and waits again for the rest,
all in one step. So it begins its own tasks in their order, whichever queue's turn it was.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from itertools import count
from typing import NamedTuple, Protocol

OFFER_TICKS = 2  # an offer ends at this tick, so that a key that hangs holds up no others
Name = str | bytes  # of a function, or the digest of a receiver


class Waiter(Protocol):
    """The process of a key, or what starts one."""

    is_starting: bool  # an offer does not age while this is True

    def notify(self) -> None: ...


class Need(NamedTuple):
    """The queue of a task, and how many tasks of that queue may be under way."""

    name: Name
    limit: float


class Wait(NamedTuple):
    """The due tasks that one key has for one queue."""

    need: Need
    since: float
    tasks: int


@dataclass(slots=True, eq=False)
class Ticket:
    """The place of a key in a queue."""

    key: bytes
    waiter: Waiter | None  # None once the key has left
    queue: "Queue"
    tasks: int  # those without an offer
    offers: int = 0


@dataclass(slots=True, eq=False)
class Queue:
    """The keys that wait for one function or receiver."""

    need: Need
    full_since: float
    turn: float  # the number of its latest offer
    has_turn: bool = False  # True while it is in ``Pool.turns``
    tasks: int = 0  # the sum of its tickets
    heap: list[tuple[float, int, Ticket]] = field(default_factory=list[tuple[float, int, Ticket]])

    def first(self) -> tuple[float, Ticket]:
        """Return the oldest ticket with its time. The queue must have ``tasks``."""
        while not self.heap[0][2].tasks:
            heappop(self.heap)
        since, _, ticket = self.heap[0]
        return since, ticket


class Pool:
    """The machine. ``used`` counts against the limits of the queues, and pools may share it.

    ``offer`` must follow each change, or new tasks would overtake those that wait.
    """

    def __init__(self, size: int, used: Counter[Name]) -> None:
        self.size = size
        self.used = used
        self.taken = 0  # runs and offers
        self.queues: dict[Name, Queue] = {}
        self.tickets: dict[bytes, list[Ticket]] = {}
        self.offered: dict[bytes, int] = {}  # keys that have offers, with the age in ticks
        self.turns: list[tuple[float, int, Queue]] = []
        self.turn = 0
        self.latest: Name | None = None  # the queue that has last taken a place
        self.numbers = count()

    def _has_room(self, need: Need) -> bool:
        return self.taken < self.size and self.used[need.name] < need.limit

    def take(self, need: Need, tasks: int) -> bool:
        """Take a place for a run of so many tasks, if there is room."""
        if not self._has_room(need):
            return False
        self.taken += 1
        self.used[need.name] += tasks
        self.latest = need.name
        return True

    def free(self, name: Name, places: int, tasks: int) -> None:
        """Give back places, and the tasks that count against the limit of their queue."""
        self.taken -= places
        self.used[name] -= tasks
        if not self.used[name]:
            del self.used[name]
        self.give_turn(name)

    def give_turn(self, name: Name) -> None:
        """Let a queue be served, because it has new tasks or may be below its limit again."""
        queue = self.queues.get(name)
        if queue is not None and queue.tasks and not queue.has_turn:
            queue.has_turn = True
            heappush(self.turns, (queue.turn, next(self.numbers), queue))

    def wait(self, key: bytes, waiter: Waiter, wait: Wait, wall: float) -> None:
        """Put a key into a queue."""
        name = wait.need.name
        if (queue := self.queues.get(name)) is None:
            # A new queue comes just before the one that was served last.
            turn = self.turn if name == self.latest else self.turn - 0.5
            queue = self.queues[name] = Queue(wait.need, wall, turn)
        ticket = Ticket(key, waiter, queue, wait.tasks)
        self.tickets.setdefault(key, []).append(ticket)
        queue.tasks += wait.tasks
        if len(queue.heap) > 2 * queue.tasks:  # a busy key leaves a ticket behind with each look
            queue.heap = [one for one in queue.heap if one[2].tasks]
            heapify(queue.heap)
        heappush(queue.heap, (wait.since, next(self.numbers), ticket))
        self.give_turn(name)

    def leave(self, key: bytes) -> None:
        """Take a key out of its queues, and free the places that are held for it."""
        self.offered.pop(key, None)
        for ticket in self.tickets.pop(key, ()):
            ticket.queue.tasks -= ticket.tasks
            ticket.tasks = 0
            ticket.waiter = None
            self.free(ticket.queue.need.name, ticket.offers, ticket.offers)

    def offer(self) -> list[Waiter]:
        """Hold the free places for the next keys; return those that must be notified."""
        waiters: list[Waiter] = []
        while self.turns and self.taken < self.size:
            *_, queue = heappop(self.turns)
            queue.has_turn = False
            if not (queue.tasks and self.take(queue.need, 1)):
                continue
            _, ticket = queue.first()
            queue.tasks -= 1
            ticket.tasks -= 1
            ticket.offers += 1
            self.turn += 1
            queue.turn = self.turn
            self.give_turn(queue.need.name)
            if ticket.key not in self.offered and ticket.waiter is not None:
                self.offered[ticket.key] = 0
                waiters.append(ticket.waiter)
        return waiters

    def tick(self) -> None:
        """End old offers, whose keys will queue again, and forget the queues that have room."""
        for key in [*self.offered]:
            waiter = self.tickets[key][0].waiter
            self.offered[key] += not (waiter and waiter.is_starting)
            if self.offered[key] >= OFFER_TICKS:
                self.leave(key)
        served = {ticket.queue for key in self.offered for ticket in self.tickets[key]}
        for name, queue in [*self.queues.items()]:
            if not queue.tasks and queue not in served and self._has_room(queue.need):
                del self.queues[name]
            else:
                self.give_turn(name)  # another pool may have freed a part of its limit


def waits_of(tasks: Iterable[tuple[Need, float]]) -> list[Wait]:
    """Group the due tasks of a key, each given with its time, by their queues."""
    waits: dict[Need, Wait] = {}
    for need, at in tasks:
        _, since, number = waits.get(need, (need, at, 0))
        waits[need] = Wait(need, min(since, at), number + 1)
    return [*waits.values()]
