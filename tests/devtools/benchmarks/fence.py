"""What the fence adds to a statement, in a web request and in a leader."""

import json
import os
import tempfile
from collections import defaultdict
from pathlib import Path
from typing import Any

from tests.devtools.benchmarks.many_elections import with_postgres
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.helpers import programs
from tests.helpers.paths import ROOT

PROGRAM = Path(__file__).with_name("fence_ends.py")


def fence(plan: Plan) -> list[Figure]:
    """The time beyond that of the same program without an election.

    On Linux the program and PostgreSQL share one core, because the time to wake another core varies
    by more than the fence costs.
    """
    if not hasattr(os, "sched_setaffinity"):
        return fence_costs(plan)
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, [min(cores)])
    try:
        return fence_costs(plan)
    finally:
        os.sched_setaffinity(0, cores)


@with_postgres
def fence_costs(plan: Plan, server: Any) -> list[Figure]:
    times = defaultdict(list)
    for where in ["alone", "beside", "term"] * plan.rounds:
        with tempfile.TemporaryDirectory() as home:
            env = programs.own_home(home, PYTHONPATH=ROOT)
            run = programs.run([programs.PYTHON, PROGRAM, server.url(), where], env=env)
        for what, seconds in json.loads(run.stdout).items():
            times[where, what].append(seconds)

    def added(where: str, *kinds: str) -> dict[str, list[float]]:
        return {
            f"otpy, {what}": [min(times[where, what]) - min(times["alone", what])] for what in kinds
        }

    outside = added("beside", "SQLAlchemy, CPU", "Django, CPU")
    made = figures("fence, in a request", "op", outside)
    for candidate in outside:
        judge(made, candidate, Reach("<= 10 us", 10e-6))
    return made + figures(
        "fence, in a term", "op", added("term", "a transaction", "with autocommit")
    )
