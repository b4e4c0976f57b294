"""Rows about web applications beside Redis. The CPU time is that of all serving programs."""

import itertools
import tempfile
from contextlib import closing, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.benchmarks.key_costs import WAITING
from tests.benchmarks.load import costs, post
from tests.benchmarks.plan import Plan
from tests.benchmarks.table import Figure, Reach, judge
from tests.benchmarks.worker import worker

KNOWN, NEW, REDIS = "otpy, known remote key", "otpy, new remote key", "Redis"
HANDLERS = {  # of ``web_ends.Web``
    "empty handler": "empty",
    REDIS: "redis",
    "Redis, read and write": "checked",
    "otpy, local key": "local",
    "otpy, saved local key": "saved",
    KNOWN: "remote",
    NEW: "remote",
}
REDIS_MODULE = "tests.election.servers.redis"


@contextmanager
def _redis():
    """Give a folder for the nodes, and a Redis that writes no files."""
    with (
        tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder,
        closing(import_module(REDIS_MODULE).Server(Path(folder), ["save ''"])) as server,
    ):
        yield f"{folder}/nodes", server


def _paths(candidate):
    keys = itertools.count(100) if candidate == NEW else itertools.cycle(range(100))
    return (f"/{HANDLERS[candidate]}/{key}" for key in keys)


def request(plan: Plan) -> list[Figure]:
    """A FastAPI handler counts in a key or in Redis; one request at a time, and 32."""
    if missing := import_module(REDIS_MODULE).MISSING:
        return [Figure("FastAPI", "otpy", "s", skipped=missing)]
    made, paths = [], {name: _paths(name) for name in HANDLERS}
    with _redis() as (folder, server), worker("key_costs_ends:Keys", folder, WAITING) as far:
        far.do("meet", 1)
        with worker("web_ends:Web", folder, server.url) as web:
            port = web.do("port")
            pids = [server.ask("INFO")["process_id"], far.child.pid, web.child.pid]
            for callers, count in ((32, 2000), (1, 1000)):
                ways = {name: (pids, partial(post, port, paths[name], callers)) for name in paths}
                used, elapsed = costs(f"FastAPI, {callers}", ways, plan.count(count), plan.rounds)
                if callers > 1:
                    judge(used, KNOWN, Reach("<= 1.2 x Redis", 1.2, REDIS))
                    judge(used, NEW, Reach("<= 2.2 x Redis", 2.2, REDIS))
                made += used + elapsed
    return made


def broadcast(plan: Plan) -> list[Figure]:
    """A broadcast to tasks of another program. With Redis, one subscription feeds their queues."""
    if missing := import_module(REDIS_MODULE).MISSING:
        return [Figure("broadcast", "otpy", "s", skipped=missing)]
    made = []
    for tasks, count in ((1, 1000), (min(1000, plan.crowd), 100)):
        with (
            _redis() as (folder, server),
            worker("web_ends:Listeners", folder, server.url, tasks) as far,
        ):
            far.do("cpu")  # it answers when its tasks listen
            with worker("web_ends:Publisher", folder, server.url) as near:
                pids = [server.ask("INFO")["process_id"], far.child.pid, near.child.pid]
                ways = {
                    name: (pids, partial(near.do, "publish", name.lower()))
                    for name in ("otpy", REDIS)
                }
                used, elapsed = costs(f"broadcast, {tasks:,}", ways, plan.count(count), plan.rounds)
        if tasks > 1:
            judge(used, "otpy", Reach("<= 2 x Redis", 2.0, REDIS))
        made += used + elapsed
    return made
