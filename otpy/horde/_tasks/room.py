"""Applies a node's concurrency limits to a horde's saved tasks, using ``_machines/pool.py``."""

from collections import Counter
from collections.abc import Generator, Iterable
from contextlib import contextmanager
from math import inf

import msgspec

from otpy._distribution.codec import DecodeError, decode_exact
from otpy._distribution.codec.format import TUPLE, array_head, write
from otpy._runtime.node import Node
from otpy._system.thread_locks import RLock
from otpy.horde._storage._machines.books import Task
from otpy.horde._tasks._machines.pool import Name, Need, Pool, Wait, WaitingKey
from otpy.horde._tasks.options import options_of
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name

# The maximum number of concurrent attempts to send saved requests (``horde.tell``). This limit is
# separate from the limit on task functions, so that slow functions do not delay the requests.
MAX_TELLING = 1_000
# Once this many saved requests are on their way to one receiving server, further requests to that
# server wait. With a longer queue in the receiver's mailbox, all attempts could time out, and the
# retries would fill the mailbox again.
MAX_TO_ONE_KEY = 100
# The first bytes of an encoded ``Task.work``, unless it contains shared objects.
_PLAIN = array_head(4) + write(TUPLE)
_PARTS = msgspec.msgpack.Decoder(list[msgspec.Raw])  # a type code, the function, its arguments


def need_of(task: Task) -> Need:
    """Return the queue of a task, with the limits that the deployed code sets."""
    if task.receiver is not None:
        return Need(task.receiver, MAX_TO_ONE_KEY)
    try:
        if task.work.startswith(_PLAIN):  # the arguments need not be decoded
            function = decode_exact(bytes(_PARTS.decode(task.work)[1]))
        else:
            function = decode_exact(task.work)[0]
    except DecodeError, msgspec.DecodeError:  # the task's attempt will report the error
        return Need(task.name, inf)
    options = options_of(function)
    return Need(class_name(function), options.concurrency or inf, options.shutdown)


class NodeRoom:
    """What the hordes of a node share, because ``concurrency`` limits them together."""

    def __init__(self) -> None:
        self.lock = RLock()
        self.used = Counter[Name]()
        self.pools: dict[Pool, None] = {}  # each horde's pool for task functions
        # The killed attempts whose threads go on, with their functions and the ids of their tasks.
        self.orphans: dict[Pid, tuple[Name, str]] = {}

    def pools_after(self, own: Pool) -> list[Pool]:
        """Return the other hordes' pools, in the order in which a freed place goes round."""
        pools = [*self.pools.copy()]
        index = pools.index(own) if own in pools else len(pools)
        return pools[index + 1 :] + pools[:index]


class Room:
    """One horde's task limits and queues. Any process of the node may call the methods."""

    def __init__(self, node: Node, max_functions: int) -> None:
        self.wall = node.clock.wall
        self.shared = node.own(NodeRoom)
        self.lock = self.shared.lock
        self.functions = Pool(max_functions, self.shared.used)
        self.requests = Pool(MAX_TELLING, Counter())
        self.pools = self.functions, self.requests

    def _pool(self, name: Name) -> Pool:
        return self.requests if isinstance(name, bytes) else self.functions

    @contextmanager
    def _changing(self, *others: Pool) -> Generator[None]:
        """Lock the pools for a change, and afterwards notify the keys whose tasks may now start.

        ``others`` are the pools of other hordes, which get any free capacity first.
        """
        waiters: list[WaitingKey] = []
        with self.lock:
            yield
            for pool in (*others, *self.pools):
                waiters += pool.offer()
        for waiter in waiters:
            waiter.notify()

    @contextmanager
    def turn_of(self, key: bytes) -> Generator[None]:
        """Remove a key from its queues, and hold the lock for the duration of the block.

        Inside the block, the key can call ``take`` and ``wait`` before any other key does.
        """
        with self._changing():
            for pool in self.pools:
                pool.leave(key)
            before = [pool.taken for pool in self.pools]
            yield
            for pool, taken in zip(self.pools, before, strict=True):
                if pool.taken > taken:
                    pool.send_to_back(key)

    def take(self, need: Need, tasks: int) -> bool:
        return self._pool(need.name).take(need, tasks)

    def wait(self, key: bytes, waiter: WaitingKey, waits: Iterable[Wait]) -> None:
        """Queue a key's due tasks. ``waiter`` is notified when one of the tasks may start."""
        for wait in waits:
            self._pool(wait.need.name).wait(key, waiter, wait, self.wall())

    def leave(self, key: bytes, waiter: WaitingKey | None) -> None:
        """Remove a key from all queues, but only if the key was queued with this ``waiter``."""
        if waiter is None or self.waiter(key) is not waiter:
            return
        with self._changing():
            for pool in self.pools if self.waiter(key) is waiter else ():
                pool.leave(key)

    def free(self, name: Name, places: int, tasks: int) -> None:
        """Release capacity that ``take`` has claimed, so that waiting tasks can start."""
        others = self.shared.pools_after(self.functions)
        with self._changing(*others):
            self._pool(name).free(name, places, tasks)
            for pool in others:
                pool.give_turn(name)

    def waiter(self, key: bytes) -> WaitingKey | None:
        tickets = self.functions.tickets.get(key) or self.requests.tickets.get(key)
        return tickets[0].waiter if tickets else None

    def is_queued(self, key: bytes, waits: Iterable[Wait]) -> bool:
        names = {one.queue.need.name for pool in self.pools for one in pool.tickets.get(key, ())}
        return all(wait.need.name in names for wait in waits)

    def has_offer(self, key: bytes) -> bool:
        return key in self.functions.offered or key in self.requests.offered

    def waited(self, need: Need, due_at: float) -> float:
        """Return the seconds for which a due task has waited for a concurrency limit."""
        queue = self._pool(need.name).queues.get(need.name)
        return 0.0 if queue is None else max(0.0, self.wall() - max(due_at, queue.full_since))

    def backlog(self) -> list[Wait]:
        with self.lock:
            queues = self.functions.queues.values()
            return list(Wait(one.need, one.oldest(), one.tasks) for one in queues if one.tasks)

    def tick(self) -> None:
        """Expire unused reservations, and remove idle queues. This runs once a second."""
        with self._changing():
            for pool in self.pools:
                pool.tick()

    def open(self) -> None:
        """Register this horde, so that it is served when another horde frees a shared limit."""
        self.shared.pools[self.functions] = None

    def close(self) -> None:
        """Let no further task function begin, and release the places reserved for functions."""
        with self.lock:
            self.shared.pools.pop(self.functions, None)
            self.functions.size = 0
            for key in [*self.functions.offered]:
                self.functions.leave(key)
