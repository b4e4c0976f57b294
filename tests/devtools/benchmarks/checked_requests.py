"""One caller of a small stored key with default settings, beside plain SQL.

The CPU time includes PostgreSQL's, which runs without ``fsync``.
"""

import tempfile
from contextlib import ExitStack
from functools import partial
from importlib import import_module

from tests.devtools.benchmarks.load import costs, family, steady_postgres
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, show_peer
from tests.devtools.benchmarks.worker import worker

OURS = "otpy"
SQL = "plain SQL"
LOADS = {  # the methods of the callers
    "SQLite": ("read",),
    "PostgreSQL": ("read", "write", "async_read", "async_write"),
}


def _measured(plan, database, url, server=None) -> list[Figure]:
    made = []
    with ExitStack() as stack:
        ends = {
            OURS: stack.enter_context(worker("checked_requests_ends:Key", url)),
            SQL: stack.enter_context(worker(f"checked_requests_ends:{database}", url)),
        }
        for method in LOADS[database]:
            for end in ends.values():
                end.do("repeat", method, 10)  # the connections count from the first round on
            pids = family(server.process.pid) if server else []
            ways = {
                name: ([end.child.pid, *pids], partial(end.do, "repeat", method))
                for name, end in ends.items()
            }
            row = f"{database} {method.replace('_', ' ')}"
            used, elapsed = costs(row, ways, plan.count(100 if server else 500), plan.many)
            show_peer(used, OURS, SQL)
            made += used + elapsed
    return made


def requests(plan: Plan) -> list[Figure]:
    """A thread reads or increments a thread key, and a coroutine an async one."""
    postgres = import_module("tests.helpers.servers.postgres")
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder:
        made = _measured(plan, "SQLite", f"sqlite:///{folder}/keys.db")
    if postgres.MISSING:
        return [*made, Figure("PostgreSQL", OURS, "s", skipped=postgres.MISSING)]
    with steady_postgres() as server:
        return made + _measured(plan, "PostgreSQL", server.url(), server)
