"""The option ``max_running_keys``: the saved keys that were used least recently stop.

A request only notes its time in the process. So the server sorts the keys now and then, and skips
those of its list that have had a request since.
"""

from collections.abc import Iterator
from math import inf

from otpy.crdt._machines.replicated_map import Key
from otpy.horde._saved_key_loop import SavedKeyLoop
from otpy.horde._tenure import Tenure
from otpy.runtime.node import Node

SORT_PAUSE_PER_KEY = 1e-5  # seconds between two sorts, so that they take a small share of the time


class Eviction:
    """The limit of one server, whose process calls all methods."""

    def __init__(self, node: Node, tenures: dict[Key, Tenure], limit: int | None) -> None:
        self.node, self.tenures, self.limit = node, tenures, inf if limit is None else limit
        self.others = 0  # children that are no keys
        self.stopping: set[Key] = set()  # keys that were asked to stop since the last tick
        self.oldest: list[tuple[float, Key]] = []  # the oldest one is last
        self.sorts_at = 0.0

    @property
    def excess(self) -> float:
        """The number of keys above the limit."""
        return len(self.tenures) - self.others - len(self.stopping) - self.limit

    @property
    def is_full(self) -> bool:
        """True if one more key would exceed the limit."""
        return self.excess >= 0

    def tick(self) -> None:
        """Ask again, because keys that had work may have none now."""
        self.stopping.clear()
        self.check()

    def check(self) -> None:
        """Ask keys to stop until the others are within the limit."""
        now = self.node.clock.now()  # read once, so that even a slow pass is not repeated
        while self.excess > 0:
            if not self.oldest:
                if now < self.sorts_at:
                    return
                self.sorts_at = now + len(self.tenures) * SORT_PAUSE_PER_KEY
                self.oldest = sorted(self._uses(), reverse=True)
                continue
            used, key = self.oldest.pop()
            loop = self._loop(key)
            if loop is not None and loop.last_request == used and loop.evict():
                self.stopping.add(key)

    def _uses(self) -> Iterator[tuple[float, Key]]:
        for key in self.tenures:
            if key not in self.stopping and (loop := self._loop(key)) is not None:
                yield loop.last_request, key

    def _loop(self, key: Key) -> SavedKeyLoop | None:
        tenure = self.tenures.get(key)
        pid = None if tenure is None else tenure.started_as
        proc = None if pid is None else self.node.procs.get(pid)
        return proc.server if proc is not None and isinstance(proc.server, SavedKeyLoop) else None
