"""Rows about a horde on three nodes. The reach also names the figure of Elixir's Horde."""

import time
from collections.abc import Callable, Generator
from contextlib import contextmanager

from otpy.horde.dynamic_supervisor import DynamicSupervisor
from otpy.horde.registry import Registry
from otpy.testing import Cluster
from tests.devtools.benchmarks import horde_ends as ends
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, Unit, figures, judge

SINGLE = 10  # names that are registered alone, in one round
REGISTRATIONS, CHILDREN, CARTS = 10_000, 300, 10_000
CONVERGE_TIMEOUT = 120.0  # seconds


@contextmanager
def _cluster(nodes: str = "abc") -> Generator[Cluster]:
    """Three nodes, of which these have a registry."""
    with Cluster(3, modules=[ends]) as cluster:
        cluster.start_all([(Registry, {"name": ends.NAMES})], list(nodes))
        yield cluster


def _row(row: str, unit: Unit, taken: list[float], reach: Reach) -> list[Figure]:
    made = figures(row, unit, {"otpy": taken})
    judge(made, "otpy", reach)
    return made


def names(plan: Plan) -> list[Figure]:
    """One name, many names, and then none: how soon other nodes know them, and what is sent."""
    count = plan.count(REGISTRATIONS)
    visible: list[float] = []
    lookups: list[float] = []
    many: list[float] = []
    work: list[float] = []
    volume: list[float] = []
    idle: list[float] = []
    with _cluster() as cluster:
        cluster.call("a", ends.count_traffic)
        known = 0
        for _ in range(plan.rounds):
            for number in range(known, known + SINGLE):
                cluster.call("b", ends.watch, f"user:{number}")
                began = cluster.call("a", ends.register, number, 1)
                visible.append(cluster.call("b", ends.seen, f"user:{number}") - began)
            lookups.append(cluster.call("b", ends.lookup, f"user:{known}"))
            known += SINGLE
            before, used = cluster.call("a", ends.sent), _processor(cluster)
            began = cluster.call("a", ends.register, known, count, timeout=CONVERGE_TIMEOUT)
            known += count
            ended = [
                cluster.call(node, ends.instant_of, known, timeout=CONVERGE_TIMEOUT)
                for node in "bc"
            ]
            many.append(max(ended) - began)
            work.append(_processor(cluster) - used)
            volume.append(cluster.call("a", ends.sent) - before)
        time.sleep(min(3.0, plan.rest))  # the last vectors are exchanged
        before, began = cluster.call("a", ends.sent), time.monotonic()
        time.sleep(plan.rest)
        peers = 2
        rate = (cluster.call("a", ends.sent) - before) / (time.monotonic() - began) / peers
        idle.append(rate)
    row = f"horde, {count:,} names"
    return [
        *_row("horde, name visible", "s", visible, Reach("<= 5 ms (Horde 156 ms)", 0.005)),
        *_row("horde, remote lookup", "op", lookups, Reach("<= 2 µs (Horde 270 µs)", 2e-6)),
        *_row(row, "s", many, Reach("<= 2 s (Horde 19 s)", 2.0)),
        *_row(f"{row}, work", "s", work, Reach("<= 2 s of processor time", 2.0)),
        *_row(f"{row}, sent", "B", volume, Reach("<= 4 MB (Horde 61 MB)", 4e6)),
        *_row("horde, idle second", "B", idle, Reach("<= 200 B a peer (Horde 15 kB)", 200.0)),
    ]


def _processor(cluster: Cluster) -> float:
    return sum(cluster.call(node, ends.processor) for node in "abc")


def join(plan: Plan) -> list[Figure]:
    """A node joins a horde that has many names."""
    taken: list[tuple[float, float]] = []
    with _cluster("a") as cluster:
        cluster.call("a", ends.register, 0, plan.crowd, timeout=CONVERGE_TIMEOUT)
        cluster.call("a", ends.instant_of, plan.crowd, timeout=CONVERGE_TIMEOUT)
        for node in [*"bc"][: max(1, plan.few)]:
            taken.append(cluster.call(node, ends.join, plan.crowd, timeout=CONVERGE_TIMEOUT))
            cluster.call(node, ends.leave)
    row = f"horde, join {plan.crowd:,}"
    seconds, memory = ([pair[number] for pair in taken] for number in (0, 1))
    return [
        *_row(row, "s", seconds, Reach("<= 5 s", 5.0)),
        *_row(f"{row}, a name", "B", memory, Reach("<= 1 KB", 1024.0)),
    ]


def kill(plan: Plan) -> list[Figure]:
    """From ``kill -9`` of a node until all children run again; nobody waits for its return."""
    count = plan.count(CHILDREN)
    taken: list[float] = []
    for _ in range(plan.few):
        with _cluster() as cluster:
            options = {"name": ends.JOBS, "takeover_after": 0.0}
            cluster.start_all([(DynamicSupervisor, options)])
            cluster.call("a", ends.start_children, count, timeout=CONVERGE_TIMEOUT)
            began = time.monotonic()
            cluster.kill("c")
            cluster.wait_for(_all_run(cluster, count))
            taken.append(time.monotonic() - began)
    return _row(f"horde, kill with {count}", "s", taken, Reach("<= 0.5 s (Horde 0.3-13 s)", 0.5))


def _all_run(cluster: Cluster, count: int) -> Callable[[], bool]:
    return lambda: sum(cluster.call(node, ends.children) for node in "ab") == count


def stop(plan: Plan) -> list[Figure]:
    """A graceful stop of a node with named children, until another node has all their states."""
    count = plan.count(CARTS)
    taken: list[float] = []
    work: list[float] = []
    running: list[float] = []
    for _ in range(plan.few):
        with _cluster() as cluster:
            tree, *_ = cluster.start_all([(DynamicSupervisor, {"name": ends.JOBS})])
            cluster.call("a", ends.start_carts, count, timeout=CONVERGE_TIMEOUT)
            began = time.monotonic()
            seconds, used = cluster.call("a", ends.stop_horde, tree, timeout=CONVERGE_TIMEOUT)
            cluster.kill("a")
            cluster.wait_for(_all_inherited(cluster, count), CONVERGE_TIMEOUT)
            running.append(time.monotonic() - began)
            taken.append(seconds)
            work.append(used / count)
    row = f"horde, stop with {count:,}"
    return [
        *_row(row, "s", taken, Reach("<= 8 s, the limit of otpy run", 8.0)),
        *_row(f"{row}, a child", "s", work, Reach("<= 0.5 ms of processor time", 0.0005)),
        *_row(f"{row}, all run", "s", running, Reach("<= 15 s", 15.0)),
    ]


def _all_inherited(cluster: Cluster, count: int) -> Callable[[], bool]:
    return lambda: sum(cluster.call(node, ends.inherited) for node in "bc") == count
