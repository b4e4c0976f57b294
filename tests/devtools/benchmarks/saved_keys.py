"""Rows about keys that are saved before each reply, in a PostgreSQL with its default settings."""

from contextlib import ExitStack, closing
from functools import partial
from importlib import import_module

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_peer
from tests.devtools.benchmarks.worker import worker

LOCKING, SINGLE = "SELECT FOR UPDATE, UPDATE", "one caller"
CHECKED = "otpy"
UNCHECKED = "otpy, check_rows=False"
KINDS = ("green", "async", "thread")  # of the keys and of their callers


def _seconds(plan: Plan) -> float:
    """Return the length of a round."""
    return min(1.0, 10 * plan.share)


def slow_saves(plan: Plan) -> list[Figure]:
    """One key with 70 callers, where a trigger makes each save take 20 ms."""
    postgres, made = import_module("tests.helpers.servers.postgres"), []
    if postgres.MISSING:
        return [Figure("slow saves", "otpy", "op", skipped=postgres.MISSING)]
    with (
        closing(postgres.Server(settings=postgres.DEFAULTS)) as server,
        worker("saved_keys_ends:Keys", server.url()) as node,
    ):
        node.do("slow_down")
        for row, kind in (("slow saves, store", "green"), ("slow saves, callbacks", "callbacks")):
            measure = partial(node.do, "count", kind, 1, _seconds(plan))
            candidates = {"otpy, 70 callers": partial(measure, 70), SINGLE: partial(measure, 1)}
            found = figures(row, "op", alternate(candidates, plan.rounds))
            judge(found, "otpy, 70 callers", Reach(">= 20 x its rate", 1 / 20, SINGLE))
            made += found
    return made


def store(plan: Plan) -> list[Figure]:
    """64 callers count up, through running keys or with a transaction for each request."""
    postgres, made = import_module("tests.helpers.servers.postgres"), []
    if postgres.MISSING:
        return [Figure("store", "otpy", "op", skipped=postgres.MISSING)]
    with (
        closing(postgres.Server(settings=postgres.DEFAULTS)) as server,
        worker("saved_keys_ends:Keys", server.url()) as node,
        worker("saved_keys_ends:Rows", server.url(), 4) as small_pool,
        worker("saved_keys_ends:Rows", server.url(), 16) as large_pool,
    ):
        many = min(1000, plan.crowd)
        for row, keys, factor, peer in (
            ("store, one key", 1, 3, small_pool),  # more connections would only compete for the row
            (f"store, {many:,} keys", many, 1, large_pool),
        ):
            load = keys, _seconds(plan), 64
            ours = {f"otpy {kind}": partial(node.do, "count", kind, *load) for kind in KINDS}
            candidates = ours | {
                LOCKING: partial(peer.do, "count", True, *load),
                "one UPDATE": partial(peer.do, "count", False, *load),
            }
            found = figures(row, "op", alternate(candidates, plan.rounds))
            for name in ours:
                judge(found, name, Reach(f">= {factor} x the rate of SQL", 1 / factor, LOCKING))
            made += found
    return made


def row_checks(plan: Plan) -> list[Figure]:
    """The CPU time that a node spends on checking a key's row before each request."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("row checks", CHECKED, "s", skipped=postgres.MISSING)]
    with ExitStack() as stack:
        server = stack.enter_context(closing(postgres.Server(settings=postgres.DEFAULTS)))
        start = partial(worker, "saved_keys_ends:OwnKeys", server.url())
        nodes = {
            CHECKED: stack.enter_context(start("checked", {})),
            UNCHECKED: stack.enter_context(start("unchecked", {"check_rows": False})),
        }
        made = []
        for row, callers, amount in (
            ("reads of 50 stored keys, CPU time", 50, 0),
            ("writes of 16 stored keys, CPU time", 16, 1),
        ):
            load = callers, amount, plan.count(200)
            candidates = {name: partial(one.do, "cpu_time", *load) for name, one in nodes.items()}
            found = figures(row, "s", alternate(candidates, plan.rounds))
            show_peer(found, CHECKED, UNCHECKED)
            made += found
    return made
