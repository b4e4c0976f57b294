"""Rows about ``horde.watch`` with PostgreSQL. CPU times are those of the node and its watchers."""

from contextlib import closing
from functools import partial, wraps
from importlib import import_module

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker

WATCHED = "otpy"
UNWATCHED = "otpy, no watchers"


def _with_node(row):
    @wraps(row)
    def measure(plan: Plan) -> list[Figure]:
        postgres = import_module("tests.helpers.servers.postgres")
        if postgres.MISSING:
            return [Figure(row.__name__, WATCHED, "s", skipped=postgres.MISSING)]
        server = postgres.Server(settings=postgres.DEFAULTS)
        with closing(server), worker("watchers_ends:Shop", server.url()) as node:
            return row(plan, node)

    return measure


@_with_node
def change(plan: Plan, node) -> list[Figure]:
    """The CPU time of a change to a key with 1,000 watchers whose value stays the same."""
    node.do("change", [WATCHED, UNWATCHED])
    node.do("watch", [WATCHED] * plan.count(1000))
    candidates = {
        key: partial(node.do, "change", [key] * plan.count(300)) for key in (WATCHED, UNWATCHED)
    }
    made = figures("watched change, CPU", "s", alternate(candidates, plan.rounds))
    judge(made, WATCHED, Reach("<= 2 x without watchers", 2, UNWATCHED))
    return made


@_with_node
def idle(plan: Plan, node) -> list[Figure]:
    """The CPU of a node with 1,000 idle keys, before and after each gets a watcher."""
    keys = [*range(plan.count(1000))]
    node.do("change", keys)
    taken = {UNWATCHED: [node.do("cores", plan.rest)]}
    node.do("watch", keys)
    taken[WATCHED] = [node.do("cores", plan.rest)]
    made = figures("idle watched keys", "core", taken)
    judge(made, WATCHED, Reach("<= 5% of a core", 0.05))
    return made
