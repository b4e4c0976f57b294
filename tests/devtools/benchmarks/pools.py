"""A pool of two isolated servers beside ``ProcessPoolExecutor``."""

from functools import partial

from tests.devtools.benchmarks.load import costs, family
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, show_peer
from tests.devtools.benchmarks.worker import worker

LOADS = [  # the value, a thread or so many coroutines, and the requests of a round
    ("a tuple", "thread", 2000),
    ("a tuple", 32, 4000),
    ("1,000 dicts", 4, 400),
    ("1 MB", 4, 200),
]


def echo(plan: Plan) -> list[Figure]:
    """A worker returns its argument. The CPU time is that of the program and all its children."""
    made = []
    with worker("pools_ends:Pool") as ours, worker("pools_ends:Executor") as theirs:
        programs = {"otpy pool": ours, "ProcessPoolExecutor": theirs}
        for program in programs.values():
            program.do("echo", "a tuple", 4, 10)  # the workers exist after this
        for value, callers, count in LOADS:
            ways = {
                name: (family(program.child.pid), partial(program.do, "echo", value, callers))
                for name, program in programs.items()
            }
            used, elapsed = costs(
                f"pool, {callers} x {value}", ways, plan.count(count), plan.rounds
            )
            show_peer(used, *programs)
            made += used + elapsed
    return made
