"""Limits how many ``load_state`` and ``save_state`` callbacks run at once (``store_concurrency``).

A callback needs a *turn* to run. A limit that the user has set is strict, but the default limit has
two exceptions:

- A callback does not count while it calls another durable server, which may need a turn to answer.
- While the horde stops, the limit grows as far as is needed to save all servers in time.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from math import ceil, inf
from typing import NamedTuple

from otpy._runtime._current import current
from otpy._runtime._watch.stalls import untimed
from otpy._system.thread_locks import RLock
from otpy.horde._storage.job import Job

PLANNED_SHARE = 0.75  # the share of a stop's remaining time in which the saves should be done


class DefaultLimit(int):
    """Marks the default of ``store_concurrency``, which otpy may exceed, unlike a user's limit."""


STORE_CONCURRENCY: int = DefaultLimit(16)


class Turn(NamedTuple):
    turns: "Turns"
    job: Job

    @contextmanager
    def lent(self) -> Generator[None]:
        """Let another callback use this turn for the duration of the ``with`` block.

        Afterwards the lender continues without waiting for a free turn, because it may hold a lock
        that other callbacks need.
        """
        token = LENDABLE_TURN.set(None)
        self.turns.count_calls(self.job, 1)
        try:
            yield
        finally:
            self.turns.count_calls(self.job, -1)
            LENDABLE_TURN.reset(token)


LENDABLE_TURN = ContextVar[Turn | None]("otpy_store_turn", default=None)


def lending() -> AbstractContextManager[None]:
    """Let another store callback run while the current callback, if any, calls a server."""
    turn = LENDABLE_TURN.get()
    return nullcontext() if turn is None else turn.lent()


class Turns:
    """The running and waiting store callbacks of one horde, for any process of the node."""

    def __init__(self, limit: int, now: Callable[[], float]) -> None:
        self.limit = limit
        self.is_exact = not isinstance(limit, DefaultLimit)
        self.now = now
        self.lock = RLock()
        self.waiting: OrderedDict[Job, None] = OrderedDict()
        self.running: dict[Job, float] = {}  # when each running callback began, the oldest first
        self.calling = Counter[Job]()  # how many calls to servers each callback is waiting for
        self.last_duration = 0.0
        self.last_ended_at = -inf

    def run[T](self, job: Job, callback: Callable[[], T]) -> T:
        """Run a callback when it is its turn. Raises ``StoreError`` if the job is cancelled."""
        LENDABLE_TURN.set(None if self.is_exact else Turn(self, job))
        try:
            with untimed(current()):
                job.wait(partial(self._enter, job))
            return callback()
        finally:
            LENDABLE_TURN.set(None)
            self._leave(job)

    def _enter(self, job: Job) -> None:
        with self.lock:
            self.waiting[job] = None
        self._give_turns()

    def _leave(self, job: Job) -> None:
        with self.lock:
            self.waiting.pop(job, None)
            self.calling.pop(job, None)
            if job in self.running:
                self.last_ended_at = self.now()
                self.last_duration = self.last_ended_at - self.running.pop(job)
        self._give_turns()

    def count_calls(self, job: Job, more: int) -> None:
        """Record that a callback begins (``more`` is 1) or ends (-1) a call to a server."""
        with self.lock:
            if job in self.running:
                self.calling[job] += more
                if not self.calling[job]:
                    del self.calling[job]
        self._give_turns()

    def finish_within(self, seconds: float, keys: int) -> None:
        """Raise the default limit as far as is needed to save ``keys`` servers in ``seconds``."""
        if self.is_exact or not self.waiting:
            return
        now = self.now()
        with self.lock:
            oldest = next(iter(self.running.values()), now)
        # Estimate how long a callback takes. A single hanging callback does not raise the estimate,
        # as long as other callbacks keep finishing.
        duration = max(self.last_duration, now - max(oldest, self.last_ended_at))
        if duration > 0:
            rounds = max(1.0, PLANNED_SHARE * seconds // duration)
            self.limit = max(STORE_CONCURRENCY, ceil(keys / rounds))
            self._give_turns()

    def _give_turns(self) -> None:
        jobs: list[Job] = []
        with self.lock:
            while self.waiting and len(self.running) - len(self.calling) < self.limit:
                job, _ = self.waiting.popitem(last=False)
                self.running[job] = self.now()
                jobs.append(job)
        for job in jobs:
            job.finish(None)
