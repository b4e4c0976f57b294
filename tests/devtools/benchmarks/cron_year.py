"""A simulated year of cron."""

import time
from typing import Any

from otpy import process, supervisor
from otpy.cron import Cron, MemoryLedger
from otpy.testing import Simulation

YEAR = 365 * 86_400.0


class Year:
    """A simulated year of so many entries, each of which runs once a month."""

    def __init__(self, size: int) -> None:
        self.size = size

    def job(self) -> None:
        self.runs += 1

    def simulate(self) -> float:
        """Seconds for a year."""
        self.runs = 0
        crontab: list[Any] = [
            (f"{n % 60} {n // 60 % 24} {n // 1440 % 28 + 1} * *", self.job, {"name": f"job{n}"})
            for n in range(self.size)
        ]
        options = {
            "crontab": crontab,
            "ledger": MemoryLedger(),
            "poll": 86_400.0,
            "claim_time": 4 * 86_400.0,
        }

        def year() -> None:
            supervisor.start_link([(Cron, options)], strategy="one_for_one")
            process.sleep(YEAR)

        began = time.monotonic()
        Simulation(1).run(year, limit=2 * YEAR)
        assert self.runs >= 12 * self.size - self.size // 100, self.runs
        return time.monotonic() - began
