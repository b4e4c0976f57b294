"""Rows about web applications beside Redis. A figure is the CPU time of all serving programs."""

import asyncio
import itertools
import tempfile
from contextlib import closing, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.benchmarks.plan import Plan, alternate
from tests.benchmarks.table import Figure, Reach, figures, judge
from tests.benchmarks.worker import worker

CONNECTIONS = 32
KNOWN, NEW, REDIS = "otpy, known remote key", "otpy, new remote key", "Redis"
REDIS_MODULE = "tests.election.servers.redis"


@contextmanager
def _redis():
    """Give a folder for the nodes, and a Redis that writes no files."""
    with (
        tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder,
        closing(import_module(REDIS_MODULE).Server(Path(folder), ["save ''"])) as server,
    ):
        yield f"{folder}/nodes", server


def _measure(row, server, programs, ways, count, rounds) -> list[Figure]:
    """Return the CPU time of one operation of each way. The first round is not counted."""

    def used():
        info = server.ask("INFO")
        return info["used_cpu_sys"] + info["used_cpu_user"] + sum(x.do("cpu") for x in programs)

    def cost(way):
        before = used()
        way(count)
        return (used() - before) / count

    for way in ways.values():
        way(count)
    candidates = {name: partial(cost, way) for name, way in ways.items()}
    return figures(row, "s", alternate(candidates, rounds))


def _post(port, way, keys, count) -> None:
    keys = itertools.islice(keys, count)

    async def client():
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            for key in keys:
                writer.write(f"POST /{way}/{key} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())
                head = await reader.readuntil(b"\r\n\r\n")
                assert head.startswith(b"HTTP/1.1 200"), head
                await reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))

    async def clients():
        await asyncio.gather(*(client() for _ in range(CONNECTIONS)))

    asyncio.run(clients())


def request(plan: Plan) -> list[Figure]:
    """A FastAPI handler counts in a key on another node, or with ``INCR``; 32 at a time."""
    row = "FastAPI request"
    if missing := import_module(REDIS_MODULE).MISSING:
        return [Figure(row, "otpy", "s", skipped=missing)]
    with _redis() as (folder, server), worker("key_costs_ends:Keys", folder) as far:
        far.do("meet", 1)
        with worker("web_ends:Web", folder, server.url) as web:
            post = partial(_post, web.do("port"))
            ways = {
                KNOWN: partial(post, "otpy", itertools.cycle(range(100))),
                NEW: partial(post, "otpy", itertools.count(100)),
                REDIS: partial(post, "redis", itertools.cycle(range(100))),
            }
            made = _measure(row, server, (far, web), ways, plan.count(2000), plan.rounds)
    judge(made, KNOWN, Reach("<= 1.5 x Redis", 1.5, REDIS))
    judge(made, NEW, Reach("<= 2.2 x Redis", 2.2, REDIS))
    return made


def broadcast(plan: Plan) -> list[Figure]:
    """A broadcast to 1,000 tasks of another program. With Redis, one subscription feeds queues."""
    row = "broadcast to tasks"
    if missing := import_module(REDIS_MODULE).MISSING:
        return [Figure(row, "otpy", "s", skipped=missing)]
    with (
        _redis() as (folder, server),
        worker("web_ends:Listeners", folder, server.url, min(1000, plan.crowd)) as far,
    ):
        far.do("cpu")  # it answers when its tasks listen
        with worker("web_ends:Publisher", folder, server.url) as near:
            ways = {name: partial(near.do, "publish", name.lower()) for name in ("otpy", REDIS)}
            made = _measure(row, server, (far, near), ways, plan.count(100), plan.rounds)
    judge(made, "otpy", Reach("<= 2 x Redis", 2.0, REDIS))
    return made
