"""Enforces ``max_running_keys`` by stopping the least recently used stored keys.

A request only records its time in the key's own process. So the horde server sorts the keys by that
time now and then, and skips any key that has had a request since the sort.
"""

from collections.abc import Iterator
from math import inf

from otpy.crdt._machines.replicated_map import Key
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.loop import KeyLoop, loop_of
from otpy.runtime.node import Node

# The keys are sorted by their last use. The pause between two sorts grows by this many seconds per
# running key, so that a node with many keys does not spend its time sorting.
SORT_PAUSE_PER_KEY = 1e-5


class Eviction:
    """Enforces ``max_running_keys``. Only the horde server's process calls the methods."""

    def __init__(self, node: Node, keys: dict[Key, LocalKey], limit: int | None) -> None:
        self.node = node
        self.keys = keys
        self.limit = inf if limit is None else limit
        self.stopping: set[Key] = set()  # keys that were asked to stop since the last tick
        self.oldest: list[tuple[float, Key]] = []  # keys by their last use, the oldest at the end
        self.sorts_at = 0.0

    @property
    def excess(self) -> float:
        """The number of keys above the limit."""
        return len(self.keys) - len(self.stopping) - self.limit

    @property
    def is_full(self) -> bool:
        """True if one more key would exceed the limit."""
        return self.excess >= 0

    def tick(self) -> None:
        """Repeat the eviction, because keys that were too busy to stop may be idle now."""
        self.stopping.clear()
        self.check()

    def check(self) -> None:
        """Ask keys to stop until the others are within the limit."""
        now = self.node.clock.now()  # read once, so that a slow pass cannot trigger a second sort
        while self.excess > 0:
            if not self.oldest:
                if now < self.sorts_at:
                    return
                self.sorts_at = now + len(self.keys) * SORT_PAUSE_PER_KEY
                self.oldest = sorted(self._uses(), reverse=True)
                continue
            used, key = self.oldest.pop()
            loop = self._loop(key)
            if loop is not None and loop.last_request == used and loop.evict():
                self.stopping.add(key)

    def _uses(self) -> Iterator[tuple[float, Key]]:
        for key in self.keys:
            if key not in self.stopping and (loop := self._loop(key)) is not None:
                yield loop.last_request, key

    def _loop(self, key: Key) -> KeyLoop | None:
        local = self.keys.get(key)
        return (
            None if local is None or local.saving is None else loop_of(self.node, local.started_as)
        )
