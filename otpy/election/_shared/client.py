"""How a store makes its requests through the pool of its URL."""

import math
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial
from typing import Any

from otpy import process
from otpy._runtime._current import current
from otpy._stores.address import Url, url_key
from otpy._system import clocks
from otpy.election._shared.jobs import Job, Locked, Renewal, Request
from otpy.election._shared.pool import Link, Pool
from otpy.election._shared.service import Services, ask_service
from otpy.terms._doubling import Doubling
from otpy.terms.errors import ReceiveTimeout, StoreError

LOCK_PAUSES = Doubling(0.002, 0.25)  # seconds until a request that has met a lock is repeated


def attempts(until: float) -> Iterator[None]:
    """Yield for each attempt to get past a lock, with growing pauses, while there is time."""
    pause = 0.0
    while True:
        yield
        pause = LOCK_PAUSES.after(pause)
        if clocks.monotonic() + 2 * pause >= until:
            return
        process.sleep(pause)


def running_pool(open_link: Callable[[Url], Link], url: Url) -> Pool | None:
    pool = current().node.own(Services).running.get((open_link, url_key(url)))
    return pool if isinstance(pool, Pool) else None


class Client[L: Link]:
    """The requests of one candidate. ``open_link(url)`` returns a connection that is not open."""

    def __init__(self, open_link: Callable[[Url], L], url: Url, candidate: str) -> None:
        self.open_link, self.url, self.candidate = open_link, url, candidate
        self.address = open_link, url_key(url)

    @property
    def server_count(self) -> int:
        pool = running_pool(self.open_link, self.url)
        return max(self.open_link(self.url).server_count, 1 if pool is None else pool.server_count)

    def ask[T](self, run: Callable[[L, Job], T], until: float) -> T:
        """Have a worker call ``run`` with its connection, and return the result.

        Raises what ``run`` raises, and ``StoreError`` if there is no answer by ``until``.
        """
        return self.ask_together(None, lambda link, job: [run(link, job)], None, until)

    def ask_together[T](
        self,
        batch: Hashable,
        run: Callable[[L, Job], Sequence[T | StoreError]],
        value: Any,
        until: float,
        is_renewal: bool = False,
    ) -> T:
        """Do what ``ask`` does, but together with the waiting requests of the same ``batch``.

        The worker calls the ``run`` of any one of them, which returns a result or an error for each
        of the job's ``values``.
        """
        result: Any = None
        for _ in attempts(until):
            request = Request(current().pid, self.candidate, run, until, batch, value, is_renewal)
            result = self._result(request)
            if not isinstance(result, Locked):
                break
        if isinstance(result, StoreError):  # the callers of a batch must not share one traceback
            raise type(result)(*result.args) from result.__cause__
        if isinstance(result, Exception):
            raise result
        return result  # type: ignore[no-any-return]

    def _result(self, request: Request) -> object:
        make = partial(Pool, self.address, partial(self.open_link, self.url))
        try:
            return ask_service(self.address, make, request, request.given_up_at)
        except ReceiveTimeout:
            pool = running_pool(self.open_link, self.url)
            return request.timeout_error(-math.inf if pool is None else pool.jobs.answered_at)

    def post(self, renewal: Renewal) -> bool:
        """Give a renewal to the pool. Return False if the pool could end before it reads that."""
        pool = current().node.own(Services).running.get(self.address)
        if not (isinstance(pool, Pool) and renewal.caller in pool.users):
            return False
        pool.node.delivery.put_message(pool.pid, renewal)
        return True
