"""Rows of ``pubsub`` and ``presence``: a broadcast on one node, and a join seen on another."""

import gc
import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from otpy import Pid, PubSub, process, pubsub, self_pid, supervisor
from otpy.testing import Cluster
from tests.devtools.benchmarks import beam
from tests.devtools.benchmarks import pubsub_ends as ends
from tests.devtools.benchmarks.peers import on_node
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge

NAME, TOPIC = "bench", "topic"
SUBSCRIBERS = 10_000
BROADCASTS = 10  # in one round, whose median counts
JOINS = 100


def _subscriber(boss: Pid) -> None:
    pubsub.subscribe(NAME, TOPIC)
    process.send(boss, "done")
    while True:
        process.receive()
        process.send(boss, "done")


def _broadcasts(received: bool, count: int) -> float:
    """Return the seconds per subscriber until a broadcast returns, or until all have answered."""
    supervisor.start_link([(PubSub, {"name": NAME})], strategy="one_for_one")
    me = self_pid()

    def wait() -> None:
        for _ in range(count):
            process.receive(str)

    for _ in range(count):
        process.spawn(_subscriber, me, green=True)
    wait()
    gc.collect()
    taken: list[float] = []
    for _ in range(BROADCASTS):
        began = time.perf_counter()
        pubsub.broadcast(NAME, TOPIC, "message")
        returned = time.perf_counter()
        wait()
        taken.append(((time.perf_counter() if received else returned) - began) / count)
    return statistics.median(taken)


def broadcast(plan: Plan) -> list[Figure]:
    """To 10,000 subscribers on the same node, for each of them."""
    count = plan.count(SUBSCRIBERS)
    made: list[Figure] = []
    absent = beam.absent(plan)
    for row, received in (("pubsub_broadcast", False), ("pubsub_received", True)):
        work = partial(_broadcasts, received, count)
        candidates: dict[str, Callable[[], float]] = {
            "otpy green": partial(on_node, work, True, watchdog=False),
            "otpy thread": partial(on_node, work, False, watchdog=False),
        }
        with ExitStack() as stack:
            if not absent:
                node = stack.enter_context(beam.alone())
                candidates["BEAM"] = partial(node.ask, f"{row} {count} 0")
            found = figures(row, "op", alternate(candidates, plan.rounds))
        if absent:
            found.append(Figure(row, "BEAM", "op", skipped=absent))
        if not received:
            judge(found, "otpy green", Reach("<= 3 x BEAM", 3.0, "BEAM"))
        made += found
    return made


def presence(plan: Plan) -> list[Figure]:
    """How soon another node knows that a user has come, and that one's node was killed."""
    joins: list[float] = []
    kills: list[float] = []
    for _ in range(plan.few):
        with Cluster(3, modules=[ends]) as cluster:
            cluster.start_all([ends.Users])
            cluster.wait_for(lambda: all(cluster.call(node, ends.trackers) == 3 for node in "abc"))
            for number in range(plan.count(JOINS)):
                cluster.call("b", ends.watch, number, True)
                began = cluster.call("a", ends.join, number)
                joins.append(cluster.call("b", ends.seen, number) - began)
            cluster.call("b", ends.watch, 0, False)
            began = time.monotonic()
            cluster.kill("a")
            kills.append(cluster.call("b", ends.seen, 0) - began)
    made = figures("presence, join visible", "s", {"otpy": joins})
    judge(made, "otpy", Reach("<= 10 ms (Phoenix 1.5 s)", 0.01))
    gone = figures("presence, node killed", "s", {"otpy": kills})
    judge(gone, "otpy", Reach("<= 100 ms (Phoenix 29 s)", 0.1))
    return [*made, *gone]
