"""The CPU time of thread servers, async servers and async durable servers, beside release 0.6."""

import tempfile
from contextlib import ExitStack
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.devtools.benchmarks import defaults
from tests.devtools.benchmarks.load import costs, family, steady_postgres
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, judge, show_peer
from tests.devtools.benchmarks.versions import TOLERANCE
from tests.devtools.benchmarks.worker import worker
from tests.helpers.paths import ROOT
from tests.helpers.releases import RELEASES, NoHistory, unpack

OURS, RELEASED = "otpy", "0.6"
# For each kind of server, its program, and the target for each operation as a multiple of 0.6.
SERVERS = {
    "thread": ("defaults_ends:Methods", dict.fromkeys(defaults.COUNTS, TOLERANCE)),
    "async": ("defaults_ends:OneLoop", {"start and stop": 0.8}),
}
DURABLE_TARGET = 0.9


def _judged(made: list[Figure], limit: float) -> list[Figure]:
    judge(made, OURS, Reach(f"<= {limit} x {RELEASED}", limit, RELEASED))
    show_peer(made, OURS, RELEASED)
    return made


def _servers(kind: str, releases: dict[str, Path], plan: Plan) -> list[Figure]:
    program, targets = SERVERS[kind]
    made: list[Figure] = []
    with ExitStack() as stack:
        ends = {
            name: stack.enter_context(worker(program, release=release))
            for name, release in releases.items()
        }
        for operation, limit in targets.items():
            row = f"{kind} {operation}, CPU"
            made += _judged(defaults.measured(row, operation, ends, plan, 2 * plan.many), limit)
    return made


def _durable(releases: dict[str, Path], plan: Plan) -> list[Figure]:
    if missing := import_module("tests.helpers.servers.postgres").MISSING:
        return [Figure("async key", OURS, "s", skipped=missing)]
    made: list[Figure] = []
    with steady_postgres() as server, ExitStack() as stack:
        ends = {}
        for name, release in releases.items():
            program = "checked_requests_ends:KeyOnOneLoop", server.url(), f"keys{len(ends)}"
            end = ends[name] = stack.enter_context(worker(*program, release=release))
            assert Path(end.do("source")).is_relative_to(release)
            end.do("repeat", "async_read", 10)  # the connections count from the first round on
        database = family(server.process.pid)
        for request in ("read", "write"):
            ways = {
                name: ([end.child.pid, *database], partial(end.do, "repeat", f"async_{request}"))
                for name, end in ends.items()
            }
            used, _ = costs(f"async key {request}", ways, plan.count(50), 2 * plan.many)
            made += _judged(used, DURABLE_TARGET)
    return made


def requests(plan: Plan) -> list[Figure]:
    """Both versions run the same programs. An async server shares the loop of its one caller."""
    made: list[Figure] = []
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as folder:
        releases = {OURS: ROOT}
        try:
            releases[RELEASED] = unpack(Path(folder), "otpy", commit=RELEASES["0.6"])
        except (NoHistory, FileNotFoundError) as error:
            made.append(Figure("beside release", RELEASED, "s", skipped=str(error)))
        for kind in SERVERS:
            made += _servers(kind, releases, plan)
        return made + _durable(releases, plan)
