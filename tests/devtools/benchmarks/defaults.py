"""Rows about the processes that a program gets without any option. All figures are CPU times.

Each candidate has a program of its own, so that none pays for the heap or the threads of another.
"""

from contextlib import ExitStack
from functools import partial

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_peer
from tests.devtools.benchmarks.worker import Worker, worker

CALLBACKS, METHODS, PYKKA = "otpy, callbacks", "otpy, request methods", "Pykka"
PROXY = "Pykka, proxy"
ONE_LOOP, TWO_LOOPS, TASK = "otpy, one loop", "otpy, asyncio.run", "asyncio task"
FEW, MANY = "otpy, 100 threads", "otpy, 10,000 threads"
ON_THREADS = {CALLBACKS: "Callbacks", METHODS: "Methods", PYKKA: "Pykka", PROXY: "PykkaProxy"}
ON_LOOPS = {ONE_LOOP: "OneLoop", TWO_LOOPS: "TwoLoops", TASK: "BareTask"}
COUNTS = {"call": 1_000, "cast": 10_000, "start and stop": 100}  # operations in one round
TIMES_PYKKA = {"call": 1.0, "cast": 1.0, "start and stop": 1.1}


def _started(stack: ExitStack, classes: dict[str, str]) -> dict[str, Worker]:
    return {
        name: stack.enter_context(worker(f"defaults_ends:{cls}")) for name, cls in classes.items()
    }


def measured(
    row: str, operation: str, ends: dict[str, Worker], plan: Plan, rounds: int
) -> list[Figure]:
    """Return the CPU time of an operation in each program of ``defaults_ends``."""
    command = "cpu_time", operation.replace(" ", "_"), plan.count(COUNTS[operation])
    candidates = {name: partial(end.do, *command) for name, end in ends.items()}
    alternate(candidates, 1)  # the first round pays for imports and for fresh memory
    return figures(row, "op", alternate(candidates, rounds))


def default_process(plan: Plan) -> list[Figure]:
    """A thread server used from an ordinary thread, and an async one used from a coroutine."""
    made: list[Figure] = []
    with ExitStack() as stack:
        on_threads, on_loops = _started(stack, ON_THREADS), _started(stack, ON_LOOPS)
        for operation, limit in TIMES_PYKKA.items():
            row = measured(f"thread {operation}, CPU", operation, on_threads, plan, 3 * plan.rounds)
            for ours in (CALLBACKS, METHODS):
                judge(row, ours, Reach(f"<= {limit:g} x Pykka", limit, PYKKA))
            show_peer(row, METHODS, PROXY)
            made += row
        for operation in COUNTS:
            row = measured(f"async {operation}, CPU", operation, on_loops, plan, 3 * plan.rounds)
            for ours in (ONE_LOOP, TWO_LOOPS):
                show_peer(row, ours, TASK)
            made += row
    return made


def beside_threads(plan: Plan) -> list[Figure]:
    """A call beside idle thread servers, in a program that ``otpy run`` has not started."""
    with (
        worker("defaults_ends:Methods", plan.count(100)) as few,
        worker("defaults_ends:Methods", plan.count(10_000)) as many,
    ):
        made = measured(
            "beside threads, CPU", "call", {FEW: few, MANY: many}, plan, 3 * plan.rounds
        )
    judge(made, MANY, Reach("<= 1.2 x beside 100", 1.2, FEW))
    show_peer(made, MANY, FEW)
    return made
