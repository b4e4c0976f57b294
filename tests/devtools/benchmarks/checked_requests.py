"""One caller of a small stored key with default settings, beside release 0.5 and plain SQL.

The CPU time includes PostgreSQL's, which runs without ``fsync``.
"""

import tempfile
from contextlib import ExitStack
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.devtools.benchmarks.load import costs, family, steady_postgres
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, judge, show_peer
from tests.devtools.benchmarks.worker import worker
from tests.helpers.paths import ROOT
from tests.helpers.releases import RELEASES, NoHistory, unpack

OURS = "otpy"
RELEASED = "0.5"
SQL = "plain SQL"
LOADS = {  # the methods of the callers, each with its target as a multiple of 0.5
    "SQLite": {"read": 0.55},
    "PostgreSQL": {"read": 0.6, "write": 0.85, "async_read": None, "async_write": None},
}


def _measured(plan, database, url, releases, server=None) -> list[Figure]:
    made = []
    with ExitStack() as stack:
        ends = {}
        for name, release in releases.items():
            key = worker("checked_requests_ends:Key", url, f"keys{len(ends)}", release=release)
            ends[name] = stack.enter_context(key)
            assert Path(ends[name].do("source")).is_relative_to(release or ROOT)
        ends[SQL] = stack.enter_context(worker(f"checked_requests_ends:{database}", url))
        for method, limit in LOADS[database].items():
            for end in ends.values():
                end.do("repeat", method, 10)  # the connections count from the first round on
            pids = family(server.process.pid) if server else []
            ways = {
                name: ([end.child.pid, *pids], partial(end.do, "repeat", method))
                for name, end in ends.items()
            }
            row = f"{database} {method.replace('_', ' ')}"
            used, elapsed = costs(row, ways, plan.count(100 if server else 500), plan.many)
            if limit:
                judge(used, OURS, Reach(f"<= {limit} x 0.5", limit, RELEASED))
            show_peer(used, OURS, RELEASED)
            made += used + elapsed
    return made


def requests(plan: Plan) -> list[Figure]:
    """A thread reads or increments a thread key, and a coroutine an async one."""
    postgres = import_module("tests.helpers.servers.postgres")
    made = []
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder:
        releases = {OURS: None}
        try:
            releases[RELEASED] = unpack(Path(folder), "otpy", commit=RELEASES["0.5"])
        except (NoHistory, FileNotFoundError) as error:
            made.append(Figure("checked requests", RELEASED, "s", skipped=str(error)))
        made += _measured(plan, "SQLite", f"sqlite:///{folder}/keys.db", releases)
        if postgres.MISSING:
            return [*made, Figure("PostgreSQL", OURS, "s", skipped=postgres.MISSING)]
        with steady_postgres() as server:
            return made + _measured(plan, "PostgreSQL", server.url(), releases, server)
