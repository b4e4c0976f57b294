"""Rows of isolated servers, beside ``ProcessPoolExecutor`` with "spawn" and with "forkserver"."""

import json
import subprocess
import sys

from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.helpers.paths import ROOT

PEER = "ProcessPoolExecutor"


def _row(measure: str, rounds: int, count: int, limit: float, unit="s") -> list[Figure]:
    program = [sys.executable, "-m", "tests.devtools.benchmarks.isolated_program"]
    output = subprocess.check_output([*program, measure, str(rounds), str(count)], cwd=ROOT)
    made = figures(f"isolated_{measure}", unit, json.loads(output))
    judge(made, "otpy isolated", Reach(f"<= {limit:g} x {PEER}", limit, PEER))
    return made


def start(plan: Plan) -> list[Figure]:
    """The start of a further server, until its first answer."""
    return _row("start", 2 * plan.rounds, 0, 0.5)


def restart(plan: Plan) -> list[Figure]:
    """From a segmentation fault to the next answer."""
    return _row("restart", 2 * plan.rounds, 0, 0.5)


def call(plan: Plan) -> list[Figure]:
    """The processor time of both sides for a small call."""
    return _row("call", plan.rounds, plan.count(5_000), 1.1, "op")


def cores(plan: Plan) -> list[Figure]:
    """Two computations on two workers. The limit allows for the noise between rounds."""
    return _row("cores", plan.rounds, plan.count(10_000_000), 1.05)


def array(plan: Plan) -> list[Figure]:
    """A NumPy array of 100 MB, there and back."""
    return _row("array", plan.few, plan.count(12_500_000), 0.5)


def frame(plan: Plan) -> list[Figure]:
    """A DataFrame of 100 MB with floats, integers and times, there and back."""
    return _row("frame", plan.few, plan.count(3_125_000), 0.5)
