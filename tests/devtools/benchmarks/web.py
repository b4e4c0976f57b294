"""Rows about web applications beside Redis. The CPU time is that of all serving programs."""

import itertools
import tempfile
from contextlib import closing, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.devtools.benchmarks.load import costs, post
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.same_host import WARM_UP
from tests.devtools.benchmarks.table import Figure, Reach, judge, show_peer
from tests.devtools.benchmarks.worker import worker

REDIS = "Redis"
# For each candidate, the handler of ``web_ends.Web``.
RUNNING = {
    "empty handler": "empty",
    REDIS: "redis",
    "otpy, local thread key": "local-thread",
    "otpy, local async key": "local-async",
    "otpy, remote thread key": "remote-thread",
    "otpy, remote async key": "remote-async",
}
SAVED_AND_NEW = {
    REDIS: "redis",
    "Redis, read and write": "checked",
    "otpy, saved thread key": "saved",
    "otpy, new thread key": "remote-thread",
    "otpy, new green key": "remote-green",
}
TARGETS = {  # for a candidate and a number of clients, as multiples of Redis
    ("otpy, remote thread key", 32): 1.0,
    ("otpy, remote async key", 32): 1.0,
    ("otpy, remote thread key", 1): 1.5,
    ("otpy, remote async key", 1): 1.5,
    ("otpy, new green key", 32): 2.2,
}
REDIS_MODULE = "tests.helpers.servers.redis"


@contextmanager
def _redis():
    """Give a folder for the nodes, and a Redis that writes no files."""
    with (
        tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder,
        closing(import_module(REDIS_MODULE).Server(Path(folder), ["save ''"])) as server,
    ):
        yield f"{folder}/nodes", server


def _paths(candidate, handler):
    keys = itertools.count(100) if "new" in candidate else itertools.cycle(range(50))
    return (f"/{handler}/{key}" for key in keys)


def _requests(row, handlers, plan, rounds) -> list[Figure]:
    if missing := import_module(REDIS_MODULE).MISSING:
        return [Figure(row, "otpy", "s", skipped=missing)]
    made = []
    paths = {name: _paths(name, handler) for name, handler in handlers.items()}
    with _redis() as (folder, server), worker("web_ends:OtherWorker", folder) as far:
        far.do("cpu")  # it answers when its horde runs
        with worker("web_ends:Web", folder, server.url) as web:
            port = web.do("port")
            post(port, itertools.repeat("/remote-thread/0"), 1, plan.count(WARM_UP))
            pids = [server.ask("INFO")["process_id"], far.child.pid, web.child.pid]
            for callers, count in ((32, 640), (1, 150)):
                ways = {name: (pids, partial(post, port, paths[name], callers)) for name in paths}
                used, elapsed = costs(f"{row}, {callers}", ways, plan.count(count), rounds)
                for name in handlers.keys() - {REDIS}:
                    show_peer(used, name, REDIS)
                    if limit := TARGETS.get((name, callers)):
                        judge(used, name, Reach(f"<= {limit} x Redis", limit, REDIS))
                made += used + elapsed
    return made


def request(plan: Plan) -> list[Figure]:
    """A FastAPI handler counts in a running key or in Redis; one request at a time, and 32."""
    return _requests("FastAPI", RUNNING, plan, plan.many)


def saved_and_new(plan: Plan) -> list[Figure]:
    """The same with saved and with new keys. Rounds are few, because each key keeps a thread."""
    return _requests("FastAPI, other keys", SAVED_AND_NEW, plan, plan.rounds)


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
