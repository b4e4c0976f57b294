"""Which worker of a pool gets which request.

A worker has one request at a time. Requests wait in the order of their arrival. The worker that has
been free for the longest time gets the next one, so all of them wear evenly.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

import msgspec


class Give(msgspec.Struct):
    """Send a request to a worker, then call ``finished`` or ``lost``."""

    worker: int
    job: Any


class Retire(msgspec.Struct):
    """Replace a worker that has had its share of requests."""

    worker: int


class Refuse(msgspec.Struct):
    """Fail a request for which there is no room."""

    job: Any


Effects = list[Give | Retire | Refuse]


class Dispatcher:
    """The free workers, by number, and the waiting requests.

    ``wanted(job)`` is False for a request whose caller has given up. It is dropped while it waits.
    """

    def __init__(
        self, max_waiting: int, max_requests: int | None, wanted: Callable[[Any], bool]
    ) -> None:
        self.max_waiting = max_waiting
        self.max_requests = max_requests
        self.wanted = wanted
        self.free: dict[int, None] = {}
        self.busy: dict[int, Any] = {}
        self.served: dict[int, int] = {}
        self.waiting: deque[Any] = deque()

    def submit(self, job: Any, may_refuse: bool = True) -> Effects:
        """Take a new request. Unless ``may_refuse``, it waits even beyond ``max_waiting``."""
        if self.free:
            return [self._give(next(iter(self.free)), job)]
        while self.waiting and not self.wanted(self.waiting[0]):  # the oldest time out first
            self.waiting.popleft()
        if may_refuse and len(self.waiting) >= self.max_waiting:
            return [Refuse(job)]
        self.waiting.append(job)
        return []

    def started(self, worker: int) -> Effects:
        self.served[worker] = 0
        self.free[worker] = None
        return self._dispatch()

    def finished(self, worker: int) -> Effects:
        del self.busy[worker]
        self.served[worker] += 1
        if self.served[worker] == self.max_requests:
            return [Retire(worker)]
        self.free[worker] = None
        return self._dispatch()

    def lost(self, worker: int, handled: bool = True) -> Effects:
        """Note that a worker has ended. A request that it has not seen is the next in line."""
        self.free.pop(worker, None)
        job = self.busy.pop(worker, None)
        if job is not None and not handled:
            self.waiting.appendleft(job)
        return self._dispatch()

    def _dispatch(self) -> Effects:
        effects: Effects = []
        while self.free and self.waiting:
            job = self.waiting.popleft()
            if self.wanted(job):
                effects.append(self._give(next(iter(self.free)), job))
        return effects

    def _give(self, worker: int, job: Any) -> Give:
        del self.free[worker]
        self.busy[worker] = job
        return Give(worker, job)
