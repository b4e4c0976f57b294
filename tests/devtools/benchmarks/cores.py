"""Eight callers with a server each, on one core and on two, beside Pykka and the BEAM.

The candidates without the GIL run on the interpreter that ``OTPY_FREE_THREADED`` names.
"""

import itertools
import json
import os
import sys
import sysconfig
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from tests.devtools.benchmarks import beam
from tests.devtools.benchmarks.load import costs
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, judge, show_peer
from tests.devtools.benchmarks.worker import Talker, free_threaded_python, worker

PAIRS = 8
CORES = {"1 core": 1, "2 cores": 2}
LIBRARIES = {"otpy": "cores_ends:Otpy", "Pykka": "cores_ends:Pykka"}
# For each load, the steps of the loop in one call, and the calls of all pairs in one round.
LOADS = {"computing": (20_000, 192), "empty": (0, 2_400)}
BEAM_FACTOR = 8  # it makes so many times the calls, or its rounds would be too short to measure
BEAM_FLAGS = "+sbwt none +sbwtdcpu none +sbwtdio none"  # idle schedulers do not spin
SCRIPT = str(Path(__file__).with_name("cores.exs"))


def _pythons() -> dict[str, str | None]:
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return {"GIL": None, "no GIL": sys.executable}
    return {"GIL": sys.executable, "no GIL": free_threaded_python()}


def _beam(cores: list[int]) -> Talker:
    command = ["taskset", "--cpu-list", ",".join(map(str, cores)), "elixir", SCRIPT, str(PAIRS)]
    return Talker(command, os.environ | {"ERL_FLAGS": f"+S {len(cores)} {BEAM_FLAGS}"})


def _started(stack: ExitStack, plan: Plan) -> tuple[dict[str, Talker], dict[str, str]]:
    """Return a program for each candidate that can run here, and the reasons for the others."""
    ends: dict[str, Talker] = {}
    skipped: dict[str, str] = {}
    for label, count in CORES.items():
        cores = sorted(os.sched_getaffinity(0))[:count]
        if len(cores) < count:
            skipped[label] = "the machine has too few cores"
            continue
        for (build, python), library in itertools.product(_pythons().items(), LIBRARIES):
            if not python:
                skipped[build] = "run this on a Python with the GIL, and set OTPY_FREE_THREADED"
                continue
            program = worker(LIBRARIES[library], PAIRS, cores, python=python)
            end = ends[f"{library}, {build}, {label}"] = stack.enter_context(program)
            assert end.do("has_gil") == (build == "GIL"), f"{python} should run with {build}"
        if absent := beam.absent(plan):
            skipped["BEAM"] = absent
        else:
            ends[f"BEAM, {label}"] = stack.enter_context(closing(_beam(cores)))
    return ends, skipped


def _call(end: Talker, steps: int, count: int) -> None:
    end.ask(json.dumps(["calls", steps, count // PAIRS]))


def _measured(load: str, ends: dict[str, Talker], plan: Plan) -> tuple[list[Figure], list[Figure]]:
    steps, count = LOADS[load]
    ways = {name: ([end.child.pid], partial(_call, end, steps)) for name, end in ends.items()}
    factors = {name: BEAM_FACTOR for name in ends if name.startswith("BEAM")}
    count = plan.count(count) // PAIRS * PAIRS
    return costs(f"{load} calls", ways, count, 3 * plan.rounds, factors)


def _judge_beside_gil(made: list[Figure], cores: str, limit: float) -> None:
    ours, peer = f"otpy, no GIL, {cores}", f"otpy, GIL, {cores}"
    judge(made, ours, Reach(f"<= {limit} x with the GIL", limit, peer))
    show_peer(made, ours, peer)


def calls(plan: Plan) -> list[Figure]:
    """The CPU time and the elapsed time for a call that computes, and for an empty one."""
    with ExitStack() as stack:
        ends, skipped = _started(stack, plan)
        computing_cpu, computing = _measured("computing", ends, plan)
        empty_cpu, empty = _measured("empty", ends, plan)
    one, two = (f"otpy, no GIL, {cores}" for cores in CORES)
    judge(computing, two, Reach(">= 1.8 x as fast as on one", 1 / 1.8, one))
    show_peer(computing, two, one)
    _judge_beside_gil(empty_cpu, "1 core", 1.7)
    _judge_beside_gil(empty_cpu, "2 cores", 0.9)
    _judge_beside_gil(empty, "2 cores", 0.6)
    absent = [Figure("cores", name, "s", skipped=reason) for name, reason in skipped.items()]
    return computing_cpu + computing + empty_cpu + empty + absent
