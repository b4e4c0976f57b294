"""Rows about cron: how fast a large crontab starts, how late a slot runs, and a simulated year."""

from functools import partial

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker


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
    with worker("cron_year:Year", size) as node:
        year = figures(
            f"cron year, {size:,}", "s", alternate({"otpy": partial(node.do, "simulate")}, 1)
        )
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
