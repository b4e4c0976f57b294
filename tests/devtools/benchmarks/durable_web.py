"""A FastAPI handler on PostgreSQL: durable servers beside asyncpg and SQLAlchemy's ORM.

The CPU time is that of the database and of a candidate's web workers, without the clients.
"""

import itertools
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from importlib.util import find_spec

from tests.devtools.benchmarks.load import costs, family, post, steady_postgres
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.same_host import WARM_UP
from tests.devtools.benchmarks.table import Figure, Reach, judge, show_peer
from tests.devtools.benchmarks.worker import worker

ROW = "durable web"
COUNTERS = 200
REQUESTS = {1: 60, 32: 320}  # in one round, for each number of clients
ORM, UNTUNED_ORM = "ORM", "ORM, untuned"
# For each candidate, its handlers in ``web_ends.DurableWeb`` or in ``web_sql_ends.SqlWeb``.
OURS = {
    "otpy, local thread key": "local-thread",
    "otpy, local async key": "local-async",
    "otpy, remote thread key": "remote-thread",
    "otpy, remote async key": "remote-async",
}
PEERS = {
    "asyncpg": "asyncpg",
    "asyncpg, one statement": "statement",
    ORM: "orm",
    UNTUNED_ORM: "untuned",
}
TARGETS = {("read", 32): 0.62, ("write", 32): 0.73}  # for a key of another worker


@dataclass(frozen=True)
class Candidate:
    """A pair of handlers, and the web workers that serve them."""

    handler: str
    port: int
    pids: list[int]
    keys: Iterator[int]

    def send(self, request: str, clients: int, count: int) -> None:
        """Send a request for each of the next ``count`` keys."""
        paths = (f"/{self.handler}-{request}/{key}" for key in self.keys)
        post(self.port, paths, clients, count)


def _ours(stack: ExitStack, url: str, counters: int) -> dict[str, Candidate]:
    folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="otpy-bench-"))
    far = stack.enter_context(worker("web_ends:DurableWeb", folder, url, "remote"))
    far.do("port")  # it answers when its horde runs
    near = stack.enter_context(worker("web_ends:DurableWeb", folder, url, "local"))
    return _candidates(OURS, near.do("port"), [near.child.pid, far.child.pid], counters)


def _peers(stack: ExitStack, url: str, counters: int) -> dict[str, Candidate]:
    web = stack.enter_context(worker("web_sql_ends:SqlWeb", url, counters))
    return _candidates(PEERS, web.do("port"), [web.child.pid], counters)


def _candidates(
    handlers: dict[str, str], port: int, pids: list[int], counters: int
) -> dict[str, Candidate]:
    return {
        name: Candidate(handler, port, pids, itertools.cycle(range(counters)))
        for name, handler in handlers.items()
    }


def _measured(
    candidates: dict[str, Candidate], database: list[int], request: str, clients: int, plan: Plan
) -> list[Figure]:
    ways = {
        name: ([*one.pids, *database], partial(one.send, request, clients))
        for name, one in candidates.items()
        if (one.handler, request) != ("statement", "read")  # every read is one statement
    }
    row = f"{ROW} {request}, {clients}"
    used, elapsed = costs(row, ways, plan.count(REQUESTS[clients]), 3 * plan.rounds)
    for name in OURS:
        show_peer(used, name, ORM)
        if "remote" in name and (limit := TARGETS.get((request, clients))):
            judge(used, name, Reach(f"<= {limit} x the untuned ORM", limit, UNTUNED_ORM))
    return used + elapsed


def requests(plan: Plan) -> list[Figure]:
    """The handler reads or increments one of many counters; one request at a time, and 32."""
    if missing := import_module("tests.helpers.servers.postgres").MISSING:
        return [Figure(ROW, "otpy", "s", skipped=missing)]
    made: list[Figure] = []
    counters = plan.count(COUNTERS)
    with steady_postgres() as server, ExitStack() as stack:
        candidates = _ours(stack, server.url(), counters)
        if find_spec("asyncpg") and find_spec("sqlalchemy"):
            candidates |= _peers(stack, server.url(), counters)
        else:
            reason = "pip install asyncpg sqlalchemy"
            made += [Figure(ROW, name, "s", skipped=reason) for name in PEERS]
        # Start all servers and open all connections, before we list the database's OS processes.
        for one, request in itertools.product(candidates.values(), ("write", "read")):
            one.send(request, max(REQUESTS), counters)
        candidates["otpy, remote thread key"].send("read", 1, plan.count(WARM_UP))
        for request, clients in itertools.product(("read", "write"), REQUESTS):
            made += _measured(candidates, family(server.process.pid), request, clients, plan)
    return made
