"""Rows about one caller of a stored key, beside plain SQL. The CPU time includes PostgreSQL's."""

from functools import partial
from importlib import import_module

from tests.devtools.benchmarks.load import costs, family, steady_postgres
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.saved_keys import CHECKED, UNCHECKED
from tests.devtools.benchmarks.table import Figure, Reach, judge
from tests.devtools.benchmarks.worker import worker

SQL = "plain SQL"
FAST_SQL = "plain SQL, msgspec"
GREEN = "otpy green, unchecked"
SIZES = ("100 B", "10 kB", "1 MB")
LIMITS = {  # multiples of plain SQL, for a green key without the check of the row
    ("read", "10 kB"): 0.5,
    ("read", "1 MB"): 0.05,
    ("write", "100 B"): 1.9,
    ("write", "10 kB"): 1.3,
}
SAME_COST = 1.3  # the factor within which two figures count as equal


def requests(plan: Plan) -> list[Figure]:
    """A coroutine reads or increments one number of a document. The server has no ``fsync``."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("durable", CHECKED, "s", skipped=postgres.MISSING)]
    with (
        steady_postgres() as server,
        worker("durable_ends:Key", server.url(), "checked", True) as checked,
        worker("durable_ends:Key", server.url(), "unchecked", False) as unchecked,
        worker("durable_ends:Key", server.url(), "green", False, True) as green,
        worker("durable_ends:Row", server.url()) as peer,
        worker("durable_ends:FastRow", server.url()) as fast,
    ):
        peer.do("create_table", server.url())
        ends = {CHECKED: checked, UNCHECKED: unchecked, GREEN: green, SQL: peer, FAST_SQL: fast}
        for end in ends.values():
            for size in SIZES:
                end.do("repeat", "write", size, 2)

        def way(end, request, size):
            pids = [end.child.pid, *family(server.process.pid)]
            return pids, partial(end.do, "repeat", request, size)

        made = []
        for request in ("read", "write"):
            for size in SIZES:
                ways = {name: way(end, request, size) for name, end in ends.items()}
                count = plan.count(10 if size == "1 MB" else 200)
                used, elapsed = costs(f"durable {request}, {size}", ways, count, plan.rounds)
                if limit := LIMITS.get((request, size)):
                    judge(used, GREEN, Reach(f"<= {limit} x SQL", limit, SQL))
                made += used + elapsed
        ways = {f"otpy, {size}": way(checked, "read", size) for size in SIZES}
        used, _ = costs("checked read", ways, plan.count(500), plan.rounds)
        judge(used, "otpy, 1 MB", Reach(f"<= {SAME_COST} x 100 B", SAME_COST, "otpy, 100 B"))
    return made + used
