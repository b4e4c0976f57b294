"""Rows about calls with ids and requests between keys, in a PostgreSQL with default settings.

The peer is DBOS, if it is installed. It also records each workflow and step, which otpy does not.
"""

from contextlib import ExitStack, closing
from functools import partial
from importlib import import_module
from importlib.util import find_spec

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker

CALLERS = 16
FEW = "otpy, after 1,000"
MANY = "otpy, after 10,000"


def beside_dbos(plan: Plan) -> list[Figure]:
    """Each caller is a thread with keys of its own, so DBOS needs no queue to keep them apart."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("increments with ids", "otpy", "op", skipped=postgres.MISSING)]
    with closing(postgres.Server(settings=postgres.DEFAULTS)) as server, ExitStack() as stack:
        ends = {"otpy": stack.enter_context(worker("saved_requests_ends:Keys", server.url()))}
        if find_spec("dbos"):
            ends["DBOS"] = stack.enter_context(worker("saved_requests_ends:Objects", server.url()))
        for end in ends.values():
            end.do("measure", "transfer", CALLERS, 3)
        made = []
        for row, work in (("increments with ids", "add"), ("transfers", "transfer")):
            load = work, CALLERS, plan.count(40)
            candidates = {name: partial(end.do, "measure", *load) for name, end in ends.items()}
            found = figures(row, "op", alternate(candidates, plan.rounds))
            if "DBOS" not in ends:
                found.append(Figure(row, "DBOS", "op", skipped="pip install dbos"))
            judge(found, "otpy", Reach(">= 8 x the rate of DBOS", 1 / 8, "DBOS"))
            made += found
    return made


def many_ids(plan: Plan) -> list[Figure]:
    """A call with an id to a key that has had many. Each candidate has a database of its own."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("call with an id", MANY, "op", skipped=postgres.MISSING)]
    with closing(postgres.Server(settings=postgres.DEFAULTS)) as server, ExitStack() as stack:
        candidates = {}
        for name, count in ((FEW, 1_000), (MANY, 10_000)):
            server.sql(f"CREATE DATABASE after{count}")
            url = server.url(database=f"after{count}")
            end = stack.enter_context(worker("saved_requests_ends:Keys", url))
            end.do("fill", plan.count(count))
            candidates[name] = partial(end.do, "add_to_one", plan.count(32))
        made = figures("call with an id", "op", alternate(candidates, 3 * plan.rounds))
    judge(made, MANY, Reach("<= 1.2 x after 1,000", 1.2, FEW))
    return made
