"""Rows of work that grows: jobs behind a backlog, and a small change of a large state."""

from functools import partial
from importlib import import_module

from tests.devtools.benchmarks.load import steady_postgres
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_peer
from tests.devtools.benchmarks.worker import worker

JOBS = 500, 5_000
MAX_GROWTH = 13  # for ten times the jobs
DICTS = 20_000  # about 2 MB of JSON
MAX_RATIO = 3.5
SQL = "json.dumps and UPDATE"


def backlog(plan: Plan, sizes: tuple[int, int] = JOBS) -> list[Figure]:
    """The CPU time in which a server works off its queued jobs, each of which awaits a task."""
    found: list[Figure] = []
    with worker("sizes_ends:Jobs") as end:
        for kind in ("thread", "async"):
            few, many = ways = {
                f"otpy, {size:,} jobs": partial(end.do, "work_off", kind, plan.count(size))
                for size in sizes
            }
            ways[few]()  # the first time is another matter
            made = figures(f"await_backlog, {kind}", "s", alternate(ways, plan.rounds))
            judge(made, many, Reach(f"<= {MAX_GROWTH} x {sizes[0]:,}", MAX_GROWTH, few))
            show_peer(made, many, few)
            found += made
    return found


def large_state(plan: Plan, dicts: int = DICTS) -> list[Figure]:
    """The CPU time of a call that changes one number in a state, without PostgreSQL's own."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("large_state", "otpy", "s", skipped=postgres.MISSING)]
    methods = {"otpy, thread": "call", "otpy, async": "async_call", SQL: "update"}
    with (
        steady_postgres() as server,
        worker("sizes_ends:Documents", server.url(), plan.count(dicts)) as end,
    ):
        ways = {name: partial(end.do, "measure", method) for name, method in methods.items()}
        made = figures("large_state", "s", alternate(ways, plan.many))
    for ours in ("otpy, thread", "otpy, async"):
        judge(made, ours, Reach(f"<= {MAX_RATIO} x", MAX_RATIO, SQL))
        show_peer(made, ours, SQL)
    return made
