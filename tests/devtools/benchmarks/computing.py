"""Rows beside threads that compute: remote calls, a lease, and the use of two cores."""

import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial

from otpy import GenServer, Ok, Reply, gen_server
from otpy.terms.defaults import SWITCH_INTERVAL
from tests.devtools.benchmarks import pairs, peers
from tests.devtools.benchmarks.computing_ends import QUORUM, compute
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker

RUN, PLAIN, IDLE = "otpy run", "otpy, Python's interval", "otpy, idle node"
INTERVALS = {RUN: SWITCH_INTERVAL, PLAIN: 0.005}


def call(plan: Plan) -> list[Figure]:
    """The median call to a node on which one thread process computes."""
    with ExitStack() as stack:
        caller = pairs.otpy_pair(stack, "computing_ends:Busy", "computing_ends:Caller")
        measure = partial(caller.do, "median_call", plan.count(200))
        candidates = {name: partial(measure, 1, interval) for name, interval in INTERVALS.items()}
        candidates[IDLE] = partial(measure, 0, SWITCH_INTERVAL)
        made = figures("computing_call", "s", alternate(candidates, plan.rounds))
    judge(made, RUN, Reach("<= 3 x idle node", 3.0, IDLE))
    return made


def _losses(plan: Plan, interval: float) -> int:
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="otpy-bench-"))
        for name in QUORUM:
            stack.enter_context(worker("computing_ends:Member", name, folder)).do("peers")
        holder = stack.enter_context(worker("computing_ends:Member", "busy@127.0.0.1", folder))
        return holder.do("losses", plan.computing, interval, 2 * plan.rest)


def lease(plan: Plan) -> list[Figure]:
    """The leases and peers that a node loses while many of its thread processes compute."""
    candidates = {name: partial(_losses, plan, interval) for name, interval in INTERVALS.items()}
    made = figures(f"computing_lease, {plan.computing}", "n", alternate(candidates, 1))
    judge(made, RUN, Reach("nothing lost", 0))
    return made


class Computer(GenServer[None]):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, rounds, from_, state):
        for _ in range(rounds):
            compute()
        return Reply(None)


def _seconds(servers: int, rounds: int) -> float:
    """The time in which so many servers do the same work together."""
    pids = [gen_server.start(Computer, None) for _ in range(servers)]
    began = time.perf_counter()
    for request in [gen_server.send_request(pid, rounds // servers) for pid in pids]:
        assert gen_server.receive_response(request, None) == ("reply", None)
    return time.perf_counter() - began


def cores(plan: Plan) -> list[Figure]:
    """The same work on one thread server and on two; only free-threaded Python runs both."""
    one, two = "otpy, one server", "otpy, two servers"
    candidates = {
        name: partial(peers.on_node, partial(_seconds, servers, plan.count(100_000)), green=False)
        for name, servers in ((one, 1), (two, 2))
    }
    made = figures("computing_cores", "s", alternate(candidates, plan.rounds))
    if not getattr(sys, "_is_gil_enabled", lambda: True)():
        judge(made, two, Reach(">= 1.8 x as fast as one", 1 / 1.8, one))
    return made
