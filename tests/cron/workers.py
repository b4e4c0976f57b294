"""Workers that run one crontab and get ``kill -9``, each an OS process.

``python -m tests.cron.workers LEDGER EFFECTS PROMISE KILLS`` ends when every slot has ended.
"""

import gc
import logging
import os
import random
import signal
import sys
import time

from otpy import cron, supervisor
from otpy.cron._ledger import Ledger
from otpy.cron._urls import open_database

WORKERS = 4
ENTRIES = 8
LEAST_SLOTS = 3  # of each entry
LONGEST = 0.15  # seconds before the effect of a job, and after it; most kills hit a job
CLAIM_TIME = 0.5  # seconds; short, so that others take over soon
EFFECTS_TABLE = "CREATE TABLE IF NOT EXISTS effect (slot TEXT)"

READY = os.pipe()  # gets a byte from each worker that runs


class Job:
    """A job whose effect is a line of a file, or a row beside the ledger."""

    def __init__(self, effects, exactly):
        self.effects, self.exactly = effects, exactly

    def __call__(self, slot, /):
        time.sleep(random.uniform(0.0, LONGEST))
        if self.exactly:
            with slot.transaction() as connection:
                connection.execute(f"INSERT INTO effect VALUES ('{slot.id}')")
        else:
            self.effects.write(f"{slot.id}\n".encode())
        time.sleep(random.uniform(0.0, LONGEST))


def work(ledger, effects, promise):
    """Run the crontab until a signal comes, or the program that started this has ended."""
    parent = os.getppid()
    with open(effects, "ab", buffering=0) as file:
        job = Job(file, promise == "exactly_once")
        options = {"promise": "at_most_once", "overlap": "allow"}
        if promise != "at_most_once":  # a busy machine may keep the ledger locked for a job's time
            options |= {"promise": "at_least_once", "max_attempts": 10, "backoff": 0.1}
        crontab = [
            ("* * * * * *", job, {"name": f"job{number}", **options}) for number in range(ENTRIES)
        ]
        given = {"crontab": crontab, "ledger": ledger, "claim_time": CLAIM_TIME, "poll": 0.2}
        supervisor.start_link([(cron.Cron, given)], strategy="one_for_one")
        os.write(READY[1], b".")
        while os.getppid() == parent:
            time.sleep(0.5)


def begin(*given):
    pid = os.fork()
    if pid == 0:
        try:
            work(*given)
        finally:
            os._exit(1)
    return pid


def end(pid):
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def main(ledger, effects, promise, kills):
    logging.basicConfig(level=logging.ERROR)
    logging.getLogger("otpy.cron").setLevel(logging.CRITICAL)  # each interrupted slot
    open_database(ledger).close()  # imports its driver once for all workers
    gc.freeze()  # a collection in a worker would copy the memory that it shares
    workers = [begin(ledger, effects, promise) for _ in range(WORKERS)]
    try:
        for _ in workers:
            os.read(READY[0], 1)
        for _ in range(int(kills)):
            time.sleep(random.uniform(0.0, 0.25))
            end(workers.pop(random.randrange(WORKERS)))
            workers.append(begin(ledger, effects, promise))
        wait_for_slots(ledger)
        settle(ledger)
    finally:
        for pid in workers:
            end(pid)


def wait_for_slots(url):
    """Return when each entry has had some slots, however quickly the workers were killed."""
    ledger = Ledger(open_database(url))
    while len(ledger.rows(most=100_000)) < LEAST_SLOTS * ENTRIES:
        time.sleep(0.05)
    ledger.database.close()


def settle(url):
    """Plan no further slots, and wait until all have ended."""
    ledger = Ledger(open_database(url))
    with ledger.turn() as turn:
        for number in range(ENTRIES):
            turn.pause(f"job{number}", True)
    ended = {"done", "failed", "skipped", "interrupted"}
    known, until = None, 0.0
    while left := [row for row in ledger.rows(most=100_000) if row.state not in ended]:
        if left != known:
            known, until = left, time.monotonic() + 60  # a busy machine may have many to catch up
        assert time.monotonic() < until, f"these slots never end: {left}"
        time.sleep(0.05)
    ledger.database.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
