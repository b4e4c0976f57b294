"""Rows about nodes that meet through PostgreSQL, beside nodes with a cookie and a directory."""

import os
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from functools import partial, wraps

from otpy import At, GenServer, Reply, gen_server
from otpy.testing import Cluster
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.helpers.servers import postgres

LISTED, COOKIE = "otpy, cluster=", "otpy, a cookie"
START = """
import time
from otpy import start_node
began = time.perf_counter()
with start_node("new@127.0.0.1", **{options!r}) as node:
    print(time.perf_counter() - began)
    assert node.router.nodes()
"""
STATEMENTS = "SELECT sum(calls) FROM pg_stat_statements WHERE query ~ 'otpy_nodes'"
CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'otpy'"


def with_postgres(row):
    @wraps(row)
    def measure(plan: Plan) -> list[Figure]:
        if postgres.MISSING:
            return [Figure(f"joining_{row.__name__}", LISTED, "s", skipped=postgres.MISSING)]
        settings = {**postgres.DEFAULTS, "shared_preload_libraries": "pg_stat_statements"}
        with closing(postgres.Server(settings=settings)) as server:
            return row(plan, server)

    return measure


def _start(**options) -> float:
    command = [sys.executable, "-c", START.format(options=options)]
    variables = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
    return float(subprocess.check_output(command, env=variables, timeout=60))


@with_postgres
def start(plan: Plan, server) -> list[Figure]:
    """``start_node`` in a new interpreter beside a running node, with the import of the driver.

    The test kit's nodes always have a cookie, so the listed node pays for its key as well.
    """
    with Cluster(1, cluster=server.url()) as listed, Cluster(1) as plain:
        candidates = {
            LISTED: partial(_start, cluster=server.url(), cookie=listed.cookie),
            COOKIE: partial(_start, directory=str(plain.directory), cookie=plain.cookie),
        }
        taken = alternate(candidates, plan.rounds)
    taken["added"] = [a - b for a, b in zip(taken[LISTED], taken[COOKIE], strict=True)]
    made = figures("joining_start", "s", taken)
    judge(made, "added", Reach("<= 0.5 s", 0.5))
    return made


class Echo(GenServer, name="echo"):
    def handle_call(self, request, from_, state):
        return Reply(request)


def _calls(count: int) -> float:
    echo, began = At("echo", "b@127.0.0.1"), time.perf_counter()
    for number in range(count):
        gen_server.call(echo, number)
    return (time.perf_counter() - began) / count


@with_postgres
def call(plan: Plan, server) -> list[Figure]:
    """A call from a thread to a server of another node."""
    with ExitStack() as stack:
        candidates = {}
        for name, cluster in ((LISTED, server.url()), (COOKIE, None)):
            nodes = stack.enter_context(Cluster(2, cluster=cluster, modules=[__name__]))
            nodes.start("b", [Echo])
            candidates[name] = partial(nodes.call, "a", _calls, plan.count(500), timeout=60)
        made = figures("joining_call", "op", alternate(candidates, 5 * plan.rounds))
    judge(made, LISTED, Reach("<= 1.05 x a cookie", 1.05, COOKIE))
    return made


class LargeCluster(Cluster):
    """Fifty nodes need about 25 CPU seconds to connect, and ``Cluster`` waits for only 20."""

    def whole(self, timeout=180):
        super().whole(timeout)


@with_postgres
def idle(plan: Plan, server) -> list[Figure]:
    """What 50 idle nodes cost the database."""
    server.sql("CREATE EXTENSION pg_stat_statements")
    with LargeCluster(plan.mesh * 5 // 3, cluster=server.url(), net_ticktime=60):
        time.sleep(plan.rest)
        ((before,),), began = server.sql(STATEMENTS), time.monotonic()
        time.sleep(3 * plan.rest)
        ((after,),), seconds = server.sql(STATEMENTS), time.monotonic() - began
        ((connections,),) = server.sql(CONNECTIONS)
    taken = {
        "otpy, connections": [float(connections)],
        "otpy, statements/s": [float(after - before) / seconds],
    }
    made = figures("joining_idle", "n", taken)
    judge(made, "otpy, connections", Reach("<= 50", 50))
    judge(made, "otpy, statements/s", Reach("<= 34", 34))
    return made
