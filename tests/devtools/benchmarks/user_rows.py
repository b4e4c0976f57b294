"""What a ``horde.Row`` with a Django model adds to a save. The CPU time includes PostgreSQL's."""

from functools import partial
from importlib import import_module

from tests.devtools.benchmarks.load import costs, family, steady_postgres
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, judge
from tests.devtools.benchmarks.worker import worker

WITHOUT = "otpy, no row"
CHANGES = "otpy, the row changes"
STAYS = "otpy, the row stays"


def saves(plan: Plan) -> list[Figure]:
    """One caller changes one key. The server has no ``fsync``."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("save with a row", WITHOUT, "s", skipped=postgres.MISSING)]
    with steady_postgres() as server, worker("user_rows_ends:Shop", server.url()) as shop:
        shop.do("create_table")
        requests = {WITHOUT: (False, "add"), CHANGES: (True, "add"), STAYS: (True, "view")}
        for request in requests.values():
            shop.do("repeat", *request, 2)  # the connections count from the first round on
        pids = [shop.child.pid, *family(server.process.pid)]
        ways = {name: (pids, partial(shop.do, "repeat", *one)) for name, one in requests.items()}
        made, _ = costs("save with a row", ways, plan.count(100), 6 * plan.rounds)
        assert shop.do("cents") > 2
    judge(made, CHANGES, Reach("<= 1.4 x no row", 1.4, WITHOUT))
    judge(made, STAYS, Reach("<= 1.05 x no row", 1.05, WITHOUT))
    return made
