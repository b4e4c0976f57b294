"""Rows about cron: how fast a large crontab starts, how late a slot runs, and a simulated year."""

import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_peer
from tests.devtools.benchmarks.worker import worker
from tests.helpers.releases import RELEASES, NoHistory, unpack


def _year(size: int) -> list[Figure]:
    """The peer is release 0.2, which makes as many transactions but guarantees less."""
    row, skipped = f"cron year, {size:,}", []
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        ends = {"otpy": stack.enter_context(worker("cron_year:Year", size))}
        try:
            release = unpack(Path(folder), "otpy", commit=RELEASES["0.2"])
            ends["0.2"] = stack.enter_context(worker("cron_year:Year", size, release=release))
        except (NoHistory, FileNotFoundError) as error:
            skipped = [Figure(row, "0.2", "s", skipped=str(error))]
        candidates = {name: partial(end.do, "simulate") for name, end in ends.items()}
        made = figures(row, "s", alternate(candidates, 1))
    show_peer(made, "otpy", "0.2")
    return made + skipped


def cron(plan: Plan) -> list[Figure]:
    """A crontab with 10,000 entries in the full plan, and 100,000 stored ones."""
    size = plan.crowd // 10
    with worker("cron_ends:Crontab", size) as node:
        started = figures(
            f"cron start, {size:,}", "s", alternate({"otpy": partial(node.do, "start")}, 1)
        )
        late = figures(
            f"cron delay, {size:,}", "s", alternate({"otpy": partial(node.do, "delay")}, plan.few)
        )
    year = _year(size)
    with worker("cron_ends:Stored", plan.crowd) as node:
        added = figures(
            f"cron add, {plan.crowd:,}", "s", alternate({"otpy": partial(node.do, "add")}, 1)
        )
        turns = {name: partial(node.do, "turn", name) for name in ("otpy", "with one entry")}
        turn = figures(f"cron turn, {plan.crowd:,} stored", "s", alternate(turns, plan.few))
    judge(turn, "otpy", Reach("<= 1.5 x with one entry", 1.5, "with one entry"))
    judge(started, "otpy", Reach("<= 1 s", 1.0))
    judge(late, "otpy", Reach("<= 50 ms", 0.05))
    return [*started, *late, *year, *added, *turn]
