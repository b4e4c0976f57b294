"""Rows beside threads that compute: remote calls and a lease."""

import tempfile
from contextlib import ExitStack
from functools import partial

from otpy.terms.defaults import SWITCH_INTERVAL
from tests.devtools.benchmarks import pairs
from tests.devtools.benchmarks.computing_ends import QUORUM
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
