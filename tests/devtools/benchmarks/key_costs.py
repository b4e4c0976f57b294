"""Rows about many keys: what a new one costs all nodes, and the stop of a full node."""

import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager

from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_floor
from tests.devtools.benchmarks.worker import worker

THREE, SIX = "otpy, 3 nodes", "otpy, 6 nodes"
RECOVERED = "otpy, 3 nodes, recovered"
WAITING = {"recover_keys": False}
GREEN = "key_costs_ends:Keys"
THREADS = "thread_keys_ends:ThreadKeys"


@contextmanager
def _horde(end: str, count: int, options: dict):
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder, ExitStack() as stack:
        nodes = [stack.enter_context(worker(end, folder, options)) for _ in range(count)]
        for node in nodes:
            stack.callback(node.child.kill)  # all end at once, so none takes over another's keys
            node.do("meet", count)
        yield nodes


def _total(nodes, what: str) -> float:
    return sum(node.do(what) for node in nodes)


def _start_keys(plan: Plan, end: str, kinds: dict, count: int):
    """Return the CPU times and the memory of a new key. The first round is not counted."""
    cpu = defaultdict(list)
    with ExitStack() as stack:
        hordes = {name: stack.enter_context(_horde(end, *kind)) for name, kind in kinds.items()}
        for nodes in hordes.values():
            nodes[0].do("start", 0, count)
        before = {name: _total(nodes, "memory") for name, nodes in hordes.items()}
        for number in range(1, plan.rounds + 1):
            for name, nodes in hordes.items():
                used = _total(nodes, "cpu")
                nodes[0].do("start", number * count, count)
                time.sleep(plan.hold)  # the work that follows the last answer counts, too
                cpu[name].append((_total(nodes, "cpu") - used) / count)
        memory = {
            name: [(_total(nodes, "memory") - before[name]) / (plan.rounds * count)]
            for name, nodes in hordes.items()
        }
    return cpu, memory


def new_threads(plan: Plan) -> list[Figure]:
    """One node calls new keys with default settings, 32 at a time."""
    cpu, memory = _start_keys(plan, THREADS, {THREE: (3, {}), SIX: (6, {})}, plan.count(1000))
    times = figures("new thread key, CPU time", "s", cpu)
    return times + figures("running thread key, memory", "B", memory)


def new(plan: Plan) -> list[Figure]:
    """One node calls new green keys, 32 at a time."""
    kinds = {THREE: (3, WAITING), SIX: (6, WAITING)}
    if plan.extras:
        kinds[RECOVERED] = 3, {}
    cpu, memory = _start_keys(plan, GREEN, kinds, plan.count(2000))
    times = figures("new key, CPU time", "s", cpu)
    show_floor(times, SIX, THREE)
    sizes = figures("running key, memory", "B", memory)
    judge(sizes, THREE, Reach("<= 5 kB", 5000))
    return times + sizes


def _stop(row: str, end: str, options: dict, count: int) -> list[Figure]:
    """One of three nodes stops while another calls random keys. Then every key is checked."""
    with _horde(end, 3, options) as (caller, _, leaving):
        moved = caller.do("start", 0, count)[str(leaving.child.pid)]
        caller.do("begin_traffic", count)
        seconds = leaving.do("stop")
        lost, failed, slowest = caller.do("end_traffic", count)
    made = figures(row, "s", {"otpy": [seconds], "slowest call": [slowest]})
    made += figures(row, "n", {"its keys": [moved], "lost keys": [lost], "failed calls": [failed]})
    judge(made, "otpy", Reach("<= 4 s", 4.0))
    for name in ("lost keys", "failed calls"):
        judge(made, name, Reach("none", 0))
    return made


def stop(plan: Plan) -> list[Figure]:
    """A stop with 100,000 green keys in the cluster."""
    return _stop("stop with keys", GREEN, WAITING, plan.crowd)


def stop_threads(plan: Plan) -> list[Figure]:
    """A stop with 10,000 keys in the cluster, and default settings."""
    return _stop("stop with thread keys", THREADS, {}, plan.crowd // 10)
