"""What the rows about cron run in an OS process of their own (``worker.py``)."""

import queue
import tempfile
import time
from pathlib import Path

from otpy import cron, gen_server, supervisor
from otpy.cron import Cron, Slot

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
    """Ledgers with so many stored entries that are not due, and with one; by default in SQLite."""

    def __init__(self, size: int, *urls: str) -> None:
        self.sizes = {"with one entry": 1, "otpy": size}
        self.folder = tempfile.TemporaryDirectory(prefix="otpy-bench-")
        self.began: queue.Queue[float] = queue.Queue()
        self.ledgers = urls or [Path(self.folder.name, name) for name in self.sizes]
        jobs = {"job": lambda number: self.began.put(time.monotonic())}
        options = [
            {"jobs": jobs, "ledger": ledger, "name": name}
            for name, ledger in zip(self.sizes, self.ledgers, strict=True)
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

    def run(self) -> float:
        """Seconds from a request until its job begins."""
        asked = time.monotonic()
        cron.run_now("user 0", cron="otpy")
        return self.began.get(timeout=60) - asked

    def first_request(self) -> float:
        """Seconds until a program without ``Cron`` has its first answer."""
        asked = time.monotonic()
        cron.get("user 0", ledger=self.ledgers[-1])
        return time.monotonic() - asked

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
