"""Rows about leaders that a store elects: the silent ones, the orderly ones, and their leases."""

import importlib
import queue
import secrets
import tempfile
import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from otpy import Node, gen_server, start_node
from otpy._runtime.ports import SystemClock
from otpy.election import Memory
from otpy.election.store import StoreElection
from tests.devtools.benchmarks.elections_ends import TIMEOUT, job, text_of
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import Worker, worker

STORES = {  # and the ttl, in seconds
    "postgres": 1.0,
    "etcd": 2.0,
    "consul": 1.0,
    "kubernetes": 2.0,
    "redis": 1.0,
    "mariadb": 1.0,
}
# Seconds between two searches of a store for leases that are over. Only after a change of its own
# leaders etcd lets them last longer: for a whole ttl and an election timeout from then on.
SEARCHES = {"etcd": 0.5}
LONGEST_HAND_OVER = 0.1  # seconds from the end of a lease until the next one leads
NOTIFIED = Reach("<= 2 x bare", 2.0, "bare requests")
POLLED = Reach("<= 0.15 s", 0.15)  # followers in MySQL ask ten times a second


@contextmanager
def _nodes() -> Generator[list[Node]]:
    with tempfile.TemporaryDirectory() as folder:
        options: Any = {"cookie": secrets.token_hex(16), "directory": folder}
        with start_node("a@127.0.0.1", **options) as a, start_node("b@127.0.0.1", **options) as b:
            yield [a, b]


@contextmanager
def _server(name: str) -> Generator[Any]:
    module = importlib.import_module(f"tests.helpers.servers.{name}")
    if missing := getattr(module, "REAL_MISSING", module.MISSING):
        yield str(missing)
        return
    with tempfile.TemporaryDirectory() as folder:
        # The ``Server`` of Kubernetes is a fake, and faster than the real one.
        server = getattr(module, "RealServer", module.Server)(Path(folder))
        try:
            yield server
        finally:
            server.close()


def change_leader(ends: list[Worker], election: StoreElection) -> float:
    """Stop the leader; return the seconds until the next one leads, on another node."""
    first, second = ends
    first.do("stand", text_of(election))
    first.do("leads")
    second.do("stand", text_of(election))
    time.sleep(0.2)  # until it watches
    before = first.do("stop")
    seconds: float = second.do("leads") - before
    second.do("stop")
    return seconds


def hand_over(plan: Plan) -> list[Figure]:
    """An orderly change of leaders, beside the bare requests."""
    made: list[Figure] = []
    with ExitStack() as stack:
        folder, cookie = stack.enter_context(tempfile.TemporaryDirectory()), secrets.token_hex(16)
        pairs = {
            "otpy": [
                stack.enter_context(worker("elections_ends:Node", name, folder, cookie))
                for name in ("a@127.0.0.1", "b@127.0.0.1")
            ],
            "bare requests": [
                stack.enter_context(worker("elections_ends:Requests")) for _ in range(2)
            ],
        }
        for name, ttl in STORES.items():
            row = f"hand_over_{name}"
            with _server(name) as server:
                if isinstance(server, str):
                    made.append(Figure(row, "otpy", "s", skipped=server))
                    continue
                ttl = max(ttl, server.least_ttl)
                elections = (server.election(f"job{n}", ttl) for n in range(999))
                candidates: dict[str, Callable[[], float]] = {
                    who: lambda ends=ends, elections=elections: change_leader(ends, next(elections))
                    for who, ends in pairs.items()
                }
                found = figures(row, "s", alternate(candidates, 2 * plan.rounds))
            judge(found, "otpy", POLLED if name == "mariadb" else NOTIFIED)
            made += found
    return made


def _silence(node: Node, election: StoreElection) -> float:
    """Let a leader fall silent; seconds from its last request until a waiting candidate leads."""
    silent: Any = election.store("silent", SystemClock.boottime)
    module = job(election)
    held = silent.acquire(None, TIMEOUT)
    began = time.monotonic() - (SystemClock.boottime() - held.sent)
    with node.attached():
        pid = gen_server.start(module, None)
        seconds = module.elections.get(timeout=TIMEOUT) - began
        gen_server.stop(pid)
    return seconds


def silence(plan: Plan) -> list[Figure]:
    """The replacement of a leader whose host is gone."""
    made: list[Figure] = []
    with _nodes() as nodes:
        for name, least in STORES.items():
            row = f"silence_{name}"
            with _server(name) as server:
                if isinstance(server, str):
                    made.append(Figure(row, "otpy", "s", skipped=server))
                    continue
                ttl = max(least, server.least_ttl)
                search = SEARCHES.get(name, 0.0)
                limit = ttl * server.silent + search + LONGEST_HAND_OVER
                rounds: list[float] = []
                for n in range(plan.rounds):
                    time.sleep(search * n / plan.rounds)  # else each lease ends just after a search
                    rounds.append(_silence(nodes[0], server.election(f"silent{n}", ttl)))
            found = figures(row, "s", {f"otpy, ttl {ttl:g} s": rounds})
            judge(found, found[0].candidate, Reach(f"<= {limit:g} s", limit))
            made += found
    return made


def valid(plan: Plan) -> list[Figure]:
    """One look at a lease."""
    count = plan.count(200_000)

    def look(lease: Any) -> float:
        before = time.perf_counter()
        for _ in range(count):
            lease.valid()
        return (time.perf_counter() - before) / count

    with _nodes() as nodes, nodes[0].attached():
        module = job(Memory("job", ttl=600.0))
        leases: queue.Queue[Any] = queue.Queue()
        module.elected = lambda self, state, lease: leases.put(lease)  # type: ignore[method-assign]
        gen_server.start(module, None)
        taken = alternate({"otpy": partial(look, leases.get(timeout=TIMEOUT))}, plan.rounds)
    made = figures("lease_valid", "op", taken)
    judge(made, "otpy", Reach("<= 1 µs", 1e-6))
    return made
