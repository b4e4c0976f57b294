"""A write to three Raft members on one disk, beside one to etcd. All callers talk to the leader.

otpy's callers are coroutines on the leader's node. Those of etcd use its HTTP gateway from this
program, whose CPU time therefore counts for etcd.
"""

import itertools
import json
import os
import tempfile
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from otpy import aio, process, ra
from tests.devtools.benchmarks.key_costs_ends import PATIENT, Member
from tests.devtools.benchmarks.load import costs, post, repeat
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure
from tests.devtools.benchmarks.worker import worker
from tests.helpers.servers import etcd


class Table(ra.Machine):
    def init(self, config):
        return {}

    def apply(self, meta, command, state):
        key, value = command
        state[key] = value
        return state, None


class Writer(Member):
    """A member, whose coroutines can write."""

    def __init__(self, folder):
        clusters = [ra.ClusterSpec("table", Table, nodes=3)]
        child = ra.child_spec(f"{folder}/{os.getpid()}", clusters=clusters)
        super().__init__(f"{folder}/nodes", child)

    def leader(self):
        return ra.process_command("table", ("key", "value"), timeout=PATIENT).leader

    def write(self, callers, count):
        request = partial(aio.ra.process_command, "table", ("key", "value"), timeout=PATIENT)
        process.await_coroutine(repeat(request, callers, count))


def _by_otpy(members, callers):
    by_name = {f"n{one.child.pid}@127.0.0.1": one for one in members}
    leader = by_name[members[0].do("leader")]
    return [one.child.pid for one in members], partial(leader.do, "write", callers)


def _by_etcd(cluster, callers):
    port = urlsplit(cluster.leader_first()[0].url).port
    body = json.dumps({"key": etcd.text("key"), "value": etcd.text("value")})
    pids = [os.getpid(), *(server.process.pid for server in cluster.servers)]
    return pids, partial(post, port, itertools.repeat("/v3/kv/put"), callers, body=body)


def write(plan: Plan) -> list[Figure]:
    """One caller, and 64."""
    made = []
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder, ExitStack() as stack:
        members = [stack.enter_context(worker("raft_writes:Writer", folder)) for _ in range(3)]
        systems = {"otpy": partial(_by_otpy, members)}
        if etcd.MISSING:
            made.append(Figure("Raft write", "etcd", "s", skipped=etcd.MISSING))
        else:
            cluster = stack.enter_context(closing(etcd.Cluster(Path(folder))))
            systems["etcd"] = partial(_by_etcd, cluster)
        for callers, count in ((1, 500), (64, 5000)):
            ways = {name: way(callers) for name, way in systems.items()}
            used, elapsed = costs(f"Raft write, {callers}", ways, plan.count(count), plan.rounds)
            made += used + elapsed
    return made
