"""Limits how many keys the waker starts at once, so that the node still answers requests."""

import threading
from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

from otpy import process
from otpy.runtime.node import Node
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

# The maximum number of keys that one queue of starts (a ``Lane``) starts at the same time.
MAX_STARTS = 100
Start = Callable[[], None]


@dataclass(slots=True)
class Lane:
    """A queue of key starts, served by at most ``MAX_STARTS`` worker processes."""

    waiting: deque[Start] = field(default_factory=deque[Start])
    workers: list[Pid] = field(default_factory=list[Pid])


class Starts:
    """Starts keys through separate named queues. Any process of the node may call the methods."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.lock = threading.RLock()
        self.lanes: dict[Hashable, Lane] = {}
        self.is_closed = False

    def is_full(self, name: Hashable) -> bool:
        """Return whether the queue ``name`` holds at least twice as many starts as run at once."""
        lane = self.lanes.get(name)
        return lane is not None and len(lane.waiting) >= 2 * MAX_STARTS

    def add(self, name: Hashable, start: Start) -> None:
        """Add the function ``start`` to the queue ``name``, for the next free worker to call."""
        with self.lock:
            if self.is_closed:
                return
            lane = self.lanes.setdefault(name, Lane())
            lane.waiting.append(start)
            if len(lane.workers) < MAX_STARTS:
                worker = self.node.make("green", self._work, (name, lane))
                lane.workers.append(worker.pid)
                worker.start()

    def _work(self, name: Hashable, lane: Lane) -> None:
        me = process.self_pid()
        try:
            while True:
                with self.lock:
                    if not lane.waiting:
                        return self._leave(name, lane, me)
                    start = lane.waiting.popleft()
                start()
        except BaseException:
            self._leave(name, lane, me)
            raise

    def _leave(self, name: Hashable, lane: Lane, worker: Pid) -> None:
        with self.lock:
            lane.workers.remove(worker)
            if not (lane.workers or lane.waiting):
                del self.lanes[name]

    def close(self) -> None:
        """Give up all starts, because the horde stops."""
        with self.lock:
            self.is_closed = True
            workers = list(pid for lane in self.lanes.values() for pid in lane.workers)
        for pid in workers:
            process.exit(pid, KILL)
