"""What a ``horde.Row`` with a Django model adds to a save. The CPU time includes PostgreSQL's."""

import tempfile
from contextlib import ExitStack, closing
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.devtools.benchmarks.load import costs, family
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, judge
from tests.devtools.benchmarks.worker import worker
from tests.helpers.releases import RELEASES, NoHistory, unpack

WITHOUT = "otpy, no row"
CHANGES = "otpy, the row changes"
STAYS = "otpy, the row stays"
RELEASED = "0.5"


def saves(plan: Plan) -> list[Figure]:
    """One caller changes one key. The server has no ``fsync``."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("save with a row", WITHOUT, "s", skipped=postgres.MISSING)]
    with ExitStack() as stack:
        # An OS process that ends during a round would take its CPU time with it.
        settings = postgres.SETTINGS | {"autovacuum": "off"}
        server = stack.enter_context(closing(postgres.Server(settings=settings)))

        def shop(name, release=None):
            return stack.enter_context(
                worker("user_rows_ends:Shop", server.url(), name, release=release)
            )

        def measure(row, ways):
            for end, *request in ways.values():
                end.do("repeat", *request, 2)  # the connections count from the first round on
            database = family(server.process.pid)
            ways = {
                name: ([end.child.pid, *database], partial(end.do, "repeat", *request))
                for name, (end, *request) in ways.items()
            }
            return costs(row, ways, plan.count(100), 6 * plan.rounds)[0]

        ours = shop("new")
        ours.do("create_table")
        ways = {WITHOUT: (False, "add"), CHANGES: (True, "add"), STAYS: (True, "view")}
        made = measure("save with a row", {name: (ours, *way) for name, way in ways.items()})
        assert ours.do("cents") > 2
        judge(made, CHANGES, Reach("<= 1.4 x no row", 1.4, WITHOUT))
        judge(made, STAYS, Reach("<= 1.05 x no row", 1.05, WITHOUT))
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        try:
            ends = {
                WITHOUT: ours,
                RELEASED: shop("old", unpack(folder, "otpy", commit=RELEASES["0.5"])),
            }
        except (NoHistory, FileNotFoundError) as error:
            return [*made, Figure("plain save", RELEASED, "s", skipped=str(error))]
        for row, request in (("plain save", "add"), ("plain read", "status")):
            made += measure(row, {name: (end, False, request) for name, end in ends.items()})
    return made
