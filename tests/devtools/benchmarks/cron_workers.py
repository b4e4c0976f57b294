"""Rows about ``cron.add`` beside idle workers, with the ledger 20 ms away."""

import random
import re
import time
from functools import partial
from importlib import import_module
from urllib.parse import urlsplit

from otpy import cron, gen_server, task
from otpy.cron import Cron
from otpy.testing import Proxy
from tests.devtools.benchmarks.ledgers import LEDGERS, empty_ledgers
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker

ROUND_TRIP = 0.02


class Program:
    """An OS process that reaches the ledger through a slow network."""

    def __init__(self, url: str) -> None:
        self.proxy = Proxy(("127.0.0.1", urlsplit(url).port))
        self.proxy.slow(ROUND_TRIP / 2)
        self.url = re.sub(r":\d+/", f":{self.proxy.port}/", url)
        self.count = 0
        self.random = random.Random(1)

    def start(self, count: int, rest: float) -> None:
        """Start workers all at once until there are ``count``, and let them become idle."""
        options = {"jobs": {"job": print}, "ledger": self.url}
        starts = [
            task.async_(gen_server.start, Cron, {**options, "name": f"worker{number}"})
            for number in range(self.count, count)
        ]
        task.await_many(starts, 120)
        self.count = count
        time.sleep(rest)

    def add(self, count: int) -> float:
        """The mean seconds of calls at random moments."""
        seconds = 0.0
        for number in range(count):
            time.sleep(self.random.uniform(0, 0.2))
            began = time.monotonic()
            cron.add(f"order {number}", "job", every=86_400, ledger=self.url)
            seconds += time.monotonic() - began
        return seconds / count


def idle(plan: Plan) -> list[Figure]:
    """``cron.add`` beside 1, 12 and 100 idle ``Cron`` processes."""
    made: list[Figure] = []
    counts = [count for count in (1, 12, 100) if count * 100 <= plan.crowd]
    for name in LEDGERS:
        row = f"cron add, {name}"
        if missing := import_module(f"tests.helpers.servers.{name}").MISSING:
            made.append(Figure(row, "otpy", "s", skipped=missing))
            continue
        taken: dict[str, list[float]] = {}
        with (
            empty_ledgers(name) as (url, _),
            worker("cron_workers:Program", url) as workers,
            worker("cron_workers:Program", url) as view,
        ):
            view.do("add", 1)  # this connects
            for count in counts:
                workers.do("start", count, plan.rest + count * 0.3)
                adds = partial(view.do, "add", plan.count(25))
                taken |= alternate({f"otpy, beside {count}": adds}, plan.rounds)
        found = figures(row, "s", taken)
        for count in counts[1:]:
            judge(found, f"otpy, beside {count}", Reach("<= 1.5 x beside 1", 1.5, "otpy, beside 1"))
        made += found
    return made
