"""Limits concurrent task runs to a number of *places*, for which keys wait in queues.

Each function has a queue, and so has each receiver of saved requests. The queues are served in
turn, and so are the keys: a queue is ordered by the time since which its tasks are due, but a key
that has had a place goes behind all keys that were waiting then. Such a key also uses up the turn
of each queue in which it is first, so it gains nothing from using many functions.

A free place is *offered* to the next key, and held for it, because that key may have to start
first. The key then leaves its queues, takes the places that it can, and waits again for the rest,
all in one step. So it begins its own tasks in their order, whichever queue's turn it was.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from heapq import heappop, heappush, heapreplace
from itertools import count
from math import inf
from typing import NamedTuple, Protocol

# If a key does not start the task for which a place was reserved, the reservation expires after
# this many ticks. Otherwise a key that hangs would hold up the tasks of other keys.
OFFER_TICKS = 2
MAX_SERVED = 10_000  # keys whose last turn a pool remembers
Name = str | bytes  # names a queue: a function's name, or the digest of a request's receiver


class WaitingKey(Protocol):
    """The object to notify when a key may start a waiting task.

    The waiter belongs to the key's process, or to the waker while the key is stopped.
    """

    is_starting: bool  # True while the key is starting; its reserved place does not expire then

    def notify(self) -> None: ...


class Need(NamedTuple):
    """The queue in which a task waits, and how many tasks of that queue may run at once."""

    name: Name
    limit: float
    shutdown: float | None = None  # the seconds that the function asks for in a graceful stop


class Wait(NamedTuple):
    """The due tasks that one key has for one queue."""

    need: Need
    since: float
    tasks: int


class Rank(NamedTuple):
    """Orders the keys of a queue; the lowest is served next."""

    since: float  # the key is behind all tasks that were due until this time
    turn: int = -1  # ``Pool.turn`` when the key last had a place


@dataclass(slots=True, eq=False)
class Ticket:
    key: bytes
    waiter: WaitingKey | None  # None once the key has left the queue
    queue: "Queue"
    tasks: int  # how many of the key's tasks have not been offered a place yet
    offers: int = 0


@dataclass(slots=True, eq=False)
class Queue:
    need: Need
    full_since: float
    turn: float  # ``Pool.turn`` when this queue was last served; the lowest is served next
    has_turn: bool = False  # True while this queue is in ``Pool.turns``
    tasks: int = 0  # the waiting tasks of all tickets in this queue
    # Two heaps of the tickets. A key leaves an empty ticket behind each time it queues again.
    line: list[tuple[Rank, int, Ticket]] = field(default_factory=list[tuple[Rank, int, Ticket]])
    ages: list[tuple[float, int, Ticket]] = field(default_factory=list[tuple[float, int, Ticket]])

    def add(self, ticket: Ticket, since: float, number: int) -> None:
        """Add a ticket whose tasks are due since a time. ``number`` orders equal times."""
        self.tasks += ticket.tasks
        if max(len(self.line), len(self.ages)) > 2 * self.tasks:
            self.line = sorted(one for one in self.line if one[2].tasks)
            self.ages = sorted(one for one in self.ages if one[2].tasks)
        heappush(self.line, (Rank(since), number, ticket))
        heappush(self.ages, (since, number, ticket))

    def first(self, served: Mapping[bytes, Rank]) -> Ticket:
        """Return the ticket whose turn it is. The queue must have ``tasks``."""
        while True:
            rank, number, ticket = self.line[0]
            if not ticket.tasks:
                heappop(self.line)
            elif (later := served.get(ticket.key, rank)) > rank:
                heapreplace(self.line, (later, number, ticket))
            else:
                return ticket

    def oldest(self) -> float:
        """Return since when the oldest task is due. The queue must have ``tasks``."""
        while not self.ages[0][2].tasks:
            heappop(self.ages)
        return self.ages[0][0]


class Pool:
    """Shares ``size`` places fairly among the queues and the keys.

    ``used`` counts each queue's tasks against that queue's limit, and several pools may share the
    counter. Call ``offer`` after each change, or new tasks would overtake the waiting ones.
    """

    def __init__(self, size: int, used: Counter[Name]) -> None:
        self.size = size
        self.used = used
        # The number of places that running attempts occupy, or that are reserved for waiting keys.
        self.taken = 0
        self.queues: dict[Name, Queue] = {}
        self.tickets: dict[bytes, list[Ticket]] = {}
        # For each key that has a reserved place, the age of the reservation in ticks.
        self.offered: dict[bytes, int] = {}
        self.turns: list[tuple[float, int, Queue]] = []
        self.turn = 0
        self.latest: Name | None = None  # the queue that has last taken a place
        self.numbers = count()
        self.newest = -inf  # the latest time since which a waiting task has been due
        self.served = OrderedDict[bytes, Rank]()  # the keys that have had a place, the latest last

    def _has_room(self, need: Need) -> bool:
        return self.taken < self.size and self.used[need.name] < need.limit

    def take(self, need: Need, tasks: int) -> bool:
        """Count one attempt with ``tasks`` tasks toward the limits; return False if at a limit."""
        if not self._has_room(need):
            return False
        self.taken += 1
        self.used[need.name] += tasks
        self.latest = need.name
        return True

    def send_to_back(self, key: bytes) -> None:
        """Put a key that has had a place behind the keys that wait now, in all queues."""
        if not self.queues:
            return
        self.served[key] = Rank(self.newest, self.turn)
        self.served.move_to_end(key)
        if len(self.served) > MAX_SERVED:
            self.served.popitem(last=False)

    def free(self, name: Name, places: int, tasks: int) -> None:
        self.taken -= places
        self.used[name] -= tasks
        if not self.used[name]:
            del self.used[name]
        self.give_turn(name)

    def give_turn(self, name: Name) -> None:
        """Schedule a queue to be served, after it has gained tasks or fallen below its limit."""
        queue = self.queues.get(name)
        if queue is not None and queue.tasks and not queue.has_turn:
            queue.has_turn = True
            heappush(self.turns, (queue.turn, next(self.numbers), queue))

    def wait(self, key: bytes, waiter: WaitingKey, wait: Wait, wall: float) -> None:
        name = wait.need.name
        if (queue := self.queues.get(name)) is None:
            # Queues are served in rotation. A new queue gets its turn just before the most recently
            # served queue gets another turn.
            turn = self.turn if name == self.latest else self.turn - 0.5
            queue = self.queues[name] = Queue(wait.need, wall, turn)
        ticket = Ticket(key, waiter, queue, wait.tasks)
        self.tickets.setdefault(key, []).append(ticket)
        queue.add(ticket, wait.since, next(self.numbers))
        self.newest = max(self.newest, wait.since)
        self.give_turn(name)

    def leave(self, key: bytes) -> None:
        self.offered.pop(key, None)
        for ticket in self.tickets.pop(key, ()):
            ticket.queue.tasks -= ticket.tasks
            ticket.tasks = 0
            ticket.waiter = None
            self.free(ticket.queue.need.name, ticket.offers, ticket.offers)

    def offer(self) -> list[WaitingKey]:
        """Reserve the free places for the next keys in line; return the waiters to notify."""
        waiters: list[WaitingKey] = []
        while self.turns and self.taken < self.size:
            *_, queue = heappop(self.turns)
            queue.has_turn = False
            if not (queue.tasks and self._has_room(queue.need)):
                continue
            ticket = queue.first(self.served)
            if (rank := self.served.get(ticket.key)) is not None and rank.turn > queue.turn:
                queue.turn = rank.turn
                self.give_turn(queue.need.name)
                continue
            self.take(queue.need, 1)
            queue.tasks -= 1
            ticket.tasks -= 1
            ticket.offers += 1
            self.turn += 1
            queue.turn = self.turn
            self.send_to_back(ticket.key)
            self.give_turn(queue.need.name)
            if ticket.key not in self.offered and ticket.waiter is not None:
                self.offered[ticket.key] = 0
                waiters.append(ticket.waiter)
        return waiters

    def tick(self) -> None:
        """Expire unused offers, and remove empty queues that are below their limits.

        A key whose offer has expired queues again.
        """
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
                self.give_turn(name)  # another horde may have freed some of the function's limit
        if not self.queues:
            self.newest = -inf
            self.served.clear()


def waits_of(tasks: Iterable[tuple[Need, float]]) -> list[Wait]:
    waits: dict[Need, Wait] = {}
    for need, at in tasks:
        _, since, number = waits.get(need, (need, at, 0))
        waits[need] = Wait(need, min(since, at), number + 1)
    return [*waits.values()]
