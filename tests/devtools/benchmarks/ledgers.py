"""Rows about the ledgers of cron, each with many stored entries that are not due."""

import tempfile
from collections.abc import Generator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker

LEDGERS = ("postgres", "mariadb", "redis")


@contextmanager
def empty_ledgers(name: str) -> Generator[list[str]]:
    """Return two empty ledgers on one server."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        module = import_module(f"tests.helpers.servers.{name}")
        server = stack.enter_context(closing(module.Server(Path(folder))))
        if name == "postgres":
            server.sql("CREATE DATABASE other")
            yield [server.url(), server.url(database="other")]
        elif name == "redis":
            yield [f"{server.url}/{number}" for number in range(2)]
        else:
            yield [server.new_ledger() for _ in range(2)]


def ledgers(plan: Plan) -> list[Figure]:
    """A run by hand, a turn, and the first request of a program without ``Cron``."""
    made: list[Figure] = []
    for name in LEDGERS:
        if missing := import_module(f"tests.helpers.servers.{name}").MISSING:
            made.append(Figure(f"ledger {name}", "otpy", "s", skipped=missing))
            continue
        with empty_ledgers(name) as urls, worker("cron_ends:Stored", plan.crowd, *urls) as node:
            for step, rounds in (("add", 1), ("run", plan.rounds), ("first_request", 1)):
                taken = alternate({"otpy": partial(node.do, step)}, rounds)
                made += figures(f"ledger {name}, {step.replace('_', ' ')}", "s", taken)
            if not plan.extras:
                continue
            turns = {one: partial(node.do, "turn", one) for one in ("otpy", "with one entry")}
            turn = figures(f"ledger {name}, turn", "s", alternate(turns, plan.few))
        judge(turn, "otpy", Reach("<= 1.5 x with one entry", 1.5, "with one entry"))
        made += turn
    return made
