"""The row about the stop of a node whose idle thread keys have unsaved changes, in PostgreSQL."""

from contextlib import closing
from functools import partial
from importlib import import_module

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, figures
from tests.devtools.benchmarks.worker import worker

ROW = "last saves, CPU time"


def _measure(server, keys: int) -> float:
    server.sql("DROP TABLE IF EXISTS otpy_keys")
    with worker("last_saves_ends:Keys", server.url()) as node:
        node.do("change", keys)
        seconds = node.do("stop")
    assert server.sql("SELECT count(*) FROM otpy_keys WHERE tag <> 'admitted'") == [(keys,)]
    return seconds


def stop(plan: Plan) -> list[Figure]:
    """The node's CPU time from the beginning of its stop until all 10,000 keys are saved."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure(ROW, "otpy", "s", skipped=postgres.MISSING)]
    with closing(postgres.Server(settings=postgres.DEFAULTS)) as server:
        measure = partial(_measure, server, plan.count(10_000))
        return figures(ROW, "s", alternate({"otpy": measure}, plan.few))
