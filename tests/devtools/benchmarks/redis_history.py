"""The first ``cron.add`` of a new worker, with a long history in Redis and with none."""

import resource
import tempfile
import time
from contextlib import closing
from functools import partial
from importlib import import_module
from pathlib import Path

from otpy import cron
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, Unit, figures, judge
from tests.devtools.benchmarks.worker import worker

UNITS: dict[str, Unit] = {"CPU time": "s", "memory": "B"}


class NewWorker:
    """A program without ``Cron``."""

    def add(self, url: str) -> dict[str, float]:
        """The CPU seconds of the first request, and the bytes of the program after it."""
        began = time.process_time()
        cron.add("order", "job", every=86_400, ledger=url)
        pages = int(Path("/proc/self/statm").read_text().split()[1])
        return {"s": time.process_time() - began, "B": pages * resource.getpagesize()}


def _measure(url: str, unit: str) -> float:
    with worker("redis_history:NewWorker") as one:
        return float(one.do("add", url)[unit])


def redis_history(plan: Plan) -> list[Figure]:
    """The rows are those of otpy 0.3, so the very first worker has the server index them."""
    redis, rows = map(import_module, ["tests.helpers.servers.redis", "tests.cron.redis_rows"])
    if redis.MISSING:
        return [Figure("redis history", "otpy", "s", skipped=redis.MISSING)]
    made: list[Figure] = []
    with tempfile.TemporaryDirectory() as folder:
        server = redis.Server(Path(folder), [*redis.DURABLE, "save ''"])
        with closing(server):
            rows.write_as_released(server, rows.finished_runs(round(4.3 * plan.crowd)))
            first = {"the very first": [_measure(server.url, "s")]}
            urls = {"otpy": server.url, "with none": f"{server.url}/1"}
            for what, unit in UNITS.items():
                more = first if unit == "s" else {}
                steps = {name: partial(_measure, url, unit) for name, url in urls.items()}
                found = figures(f"redis history, {what}", unit, alternate(steps, plan.few) | more)
                judge(found, "otpy", Reach("<= 1.5 x with none", 1.5, "with none"))
                made += found
    return made
