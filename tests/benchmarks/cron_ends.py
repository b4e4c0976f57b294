"""What the rows about cron run in an OS process of their own (``worker.py``)."""

import queue
import tempfile
import time
from pathlib import Path
from typing import Any

from otpy import cron, gen_server, process, supervisor
from otpy.cron import Cron, MemoryLedger, Slot
from otpy.testing import Simulation

YEAR = 365 * 86_400.0
TURNS = 50
ENOUGH = 3  # slots whose delay is measured


class Crontab:
    """A crontab with so many entries, each of which runs once an hour."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.late: queue.Queue[float] = queue.Queue()
        self.folder = tempfile.TemporaryDirectory(prefix="otpy-bench-")
        self.starts = 0

    def job(self, slot: Slot) -> None:
        assert slot.at is not None
        self.late.put(time.time() - slot.at.timestamp())

    def start(self) -> float:
        """Seconds until ``Cron`` has started, with a new ledger."""
        self.starts += 1
        crontab = [
            (f"{n % 60} {n // 60 % 60} * * * *", self.job, {"name": f"job{n}"})
            for n in range(self.size)
        ]
        crontab.append(("* * * * * *", self.job, {"name": "steady"}))
        options = {
            "crontab": crontab,
            "ledger": f"sqlite:///{self.folder.name}/{self.starts}.db",
            "name": f"cron{self.starts}",
        }
        began = time.monotonic()
        self.tree = supervisor.start_link([(Cron, options)], strategy="one_for_one")
        return time.monotonic() - began

    def delay(self) -> float:
        """The longest delay of a few slots, in seconds."""
        while not self.late.empty():
            self.late.get()
        return max(self.late.get(timeout=60) for _ in range(ENOUGH))

    def close(self) -> None:
        supervisor.stop(self.tree)
        self.folder.cleanup()


class Stored:
    """SQLite ledgers with so many stored entries that are not due, and with a single one."""

    def __init__(self, size: int) -> None:
        self.sizes = {"with one entry": 1, "otpy": size}
        self.folder = tempfile.TemporaryDirectory(prefix="otpy-bench-")
        options = [
            {"jobs": {"job": print}, "ledger": Path(self.folder.name, name), "name": name}
            for name in self.sizes
        ]
        self.tree = supervisor.start_link([(Cron, one) for one in options], strategy="one_for_one")

    def add(self) -> float:
        """Seconds until all entries are stored."""
        began = time.monotonic()
        for name, size in self.sizes.items():
            entry = {"job": "job", "every": 86_400}
            cron.add_many(
                ({"name": f"user {n}", "args": [n], **entry} for n in range(size)), cron=name
            )
        return time.monotonic() - began

    def turn(self, name: str) -> float:
        """CPU seconds of a change, and of the turn in which the node looks for due entries."""
        began = time.process_time()
        for number in range(TURNS):
            cron.add("user 0", "job", every=86_400, args=[number], cron=name)
            gen_server.call(name, ("entries",))
        return (time.process_time() - began) / TURNS

    def close(self) -> None:
        supervisor.stop(self.tree)
        self.folder.cleanup()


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
