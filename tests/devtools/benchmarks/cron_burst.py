"""Rows about cron entries that are due at once, on a PostgreSQL with 100 connections."""

import logging
import time
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from importlib import import_module

from otpy import Cron, cron, supervisor
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker

RUNS = 300
HOLD_TIME = 2.0  # seconds for which a job has its connection
JOBS = ("own connection", "slot.transaction()")


class Jobs:
    """A node whose ``Cron`` has default options."""

    def __init__(self, url: str, seconds: float) -> None:
        self.url, self.seconds = url, seconds
        logging.disable(logging.ERROR)  # the table counts the failures
        jobs = dict(zip(JOBS, (self.connect, self.use_slot), strict=True))
        self.tree = supervisor.start_link([(Cron, {"jobs": jobs, "ledger": url})])

    def ready(self) -> None:
        """Answer once ``Cron`` has started."""

    def connect(self, name: str) -> None:
        with import_module("psycopg").connect(self.url) as connection:
            self.write(connection, name)

    def use_slot(self, name: str, slot: cron.Slot) -> None:
        with slot.transaction() as connection:
            self.write(connection, name)

    def write(self, connection, name: str) -> None:
        connection.execute("INSERT INTO digests VALUES (%s)", [name])
        time.sleep(self.seconds)

    def burst(self, job: str, runs: int) -> None:
        """Add entries for one time, and wait until all their slots have ended."""
        at = datetime.now(UTC) + timedelta(seconds=2)
        names = [f"{job} {number}" for number in range(runs)]
        cron.add_many({"name": name, "job": job, "at": at, "args": [name]} for name in names)

        def ended() -> int:
            rows = cron.runs(most=len(JOBS) * runs)
            return sum(row.name.startswith(job) and row.finished is not None for row in rows)

        while ended() < runs:
            time.sleep(0.5)

    def close(self) -> None:
        supervisor.stop(self.tree)


def lost(plan: Plan) -> list[Figure]:
    """The runs that leave no row, of 300 on two nodes."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure("cron runs lost", "otpy", "n", skipped=postgres.MISSING)]
    runs, taken = plan.count(RUNS), {}
    with ExitStack() as stack:
        server = stack.enter_context(closing(postgres.Server(settings=postgres.DEFAULTS)))
        server.sql("CREATE TABLE digests (name text PRIMARY KEY)")
        for _ in range(2):
            node = stack.enter_context(
                worker("cron_burst:Jobs", server.url(), HOLD_TIME * plan.share)
            )
            node.do("ready")
        for job in JOBS:
            node.do("burst", job, runs)
            [(sent,)] = server.sql("SELECT count(*) FROM digests WHERE starts_with(name, %s)", job)
            taken[f"otpy, {job}"] = [runs - sent]
    made = figures(f"cron runs lost, of {runs}", "n", taken)
    for candidate in taken:
        judge(made, candidate, Reach("0", 0))
    return made
