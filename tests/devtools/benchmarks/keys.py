"""A call by key beside a call by pid, to a plain server of the same class."""

import time
from functools import partial

from otpy import GenServer, Ok, Reply, aio, gen_server, horde, task
from otpy.testing import Cluster
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge

BY_KEY, BY_PID = "otpy, by key", "otpy, by pid"
ROWS = [  # the name, the caller's kind, the caller's node, and the calls of a round
    ("key call, green", "green", "a", 50_000),
    ("key call, thread", "thread", "a", 5_000),
    ("key call, coroutine", "async", "a", 5_000),
    ("key call, remote", "green", "b", 2_000),
]


class Echo(GenServer[None], green=True):
    def init(self, key):
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply(request)


def _by_key(count):
    for number in range(count):
        horde.call("echoes", (Echo, "ann"), number)


def _by_pid(count, pid):
    for number in range(count):
        gen_server.call(pid, number)


async def _awaiting_by_key(count):
    for number in range(count):
        await aio.horde.call("echoes", (Echo, "ann"), number)


async def _awaiting_by_pid(count, pid):
    for number in range(count):
        await aio.call(pid, number)


def _run(kind, count, pid):
    by_key, by_pid = (_awaiting_by_key, _awaiting_by_pid) if kind == "async" else (_by_key, _by_pid)
    work = (by_key, count) if pid is None else (by_pid, count, pid)
    task.await_(task.async_(*work, green=kind == "green"), None)


def _used():
    return time.process_time()


def _cpu_time(cluster, node, kind, count, pid):
    """Return the CPU time of both nodes for one call."""
    before = sum(cluster.call(one, _used) for one in "ab")
    cluster.call(node, _run, kind, count, pid, timeout=120.0)
    return (sum(cluster.call(one, _used) for one in "ab") - before) / count


def call(plan: Plan) -> list[Figure]:
    """The CPU time of a call to a green server on the node "a"."""
    made = []
    with Cluster(2, modules=[__name__]) as cluster:
        cluster.start("a", [horde.child_spec(name="echoes")])
        pid = cluster.call("a", gen_server.start, Echo, "ann")
        for row, kind, node, count in ROWS:
            cluster.call(node, _run, kind, 1, None)
            measure = partial(_cpu_time, cluster, node, kind, plan.count(count))
            candidates = {BY_KEY: partial(measure, None), BY_PID: partial(measure, pid)}
            found = figures(row, "op", alternate(candidates, 2 * plan.rounds))
            judge(found, BY_KEY, Reach("<= 1.3 x by pid", 1.3, BY_PID))
            made += found
    return made
