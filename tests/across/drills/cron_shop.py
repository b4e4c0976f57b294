"""An application with a job for each promise of cron. Every node runs the same children.

Release 2 spells the expressions differently, and has one more entry.
"""

import os
import time
from pathlib import Path

from otpy import Task, cron, process, ra
from otpy.testing import recording

RARELY = "0 0 29 2 *"
INVOICES = "CREATE TABLE IF NOT EXISTS invoice (slot TEXT)"


def flag(name):
    return Path(os.environ["SHARED"], name)


def notify(slot):
    with recording("notify", slot.id):
        process.sleep(0.3)


def export(slot):
    with recording("export", slot.id):
        process.sleep(0.3)


def invoice(slot):
    mark = "?" if os.environ["LEDGER"].startswith("sqlite") else "%s"
    with slot.transaction() as connection:
        connection.cursor().execute(f"INSERT INTO invoice VALUES ({mark})", (slot.id,))


def report():
    """Take longer than the time between two slots, so that ``overlap`` has work to do."""
    with recording("report"):
        process.sleep(1.5)


def long_job(slot):
    """Run until the test lets it end. A kill ends it at once."""
    with recording(slot.name, slot.id):
        while not flag("may-end").exists():
            process.sleep(0.2)


class Watchdog(Task, restart="permanent"):
    """Make the tree give up, soon after each start, while the test wants that of this host."""

    started = None

    @classmethod
    def run(cls, arg):
        cls.started = cls.started or time.monotonic()
        wanted = flag(f"give-up-{os.environ['HOST']}")
        while not (wanted.exists() and time.monotonic() > cls.started + 2.0):
            process.sleep(0.2)
        process.exit("on purpose")


def children():
    ledger, is_new = os.environ["LEDGER"], os.environ["RELEASE"] != "1"
    each_second = "*/1  * * ? * *" if is_new else "* * * * * *"
    every_slot = {"overlap": "allow", "catch_up": "all", "max_runs": 1000}
    again = {"promise": "at_least_once"}
    crontab = [
        (each_second, notify, {"name": "notify", **every_slot}),
        (each_second, export, {"name": "export", **every_slot, **again}),
        (each_second, report, {"name": "report", "grace": 5.0}),  # no backlog after an outage
        # With these queues each node takes one run of each.
        (RARELY, long_job, {"name": "backup", "queue": "backup", "overlap": "allow"}),
        (RARELY, long_job, {"name": "reindex", "queue": "reindex", "overlap": "allow", **again}),
    ]
    if is_new:
        crontab.append((each_second, lambda: None, {"name": "new", "overlap": "allow"}))
    raft = []
    if ledger == "raft":
        raft = [
            ra.child_spec(os.environ["DATA"], clusters=[ra.ClusterSpec("cron", cron.RaftLedger, 3)])
        ]
    elif not ledger.startswith("redis"):
        retries = {"max_attempts": 1000, "backoff": 0.5}
        crontab.append(
            (each_second, invoice, {"name": "invoice", **every_slot, **again, **retries})
        )
    options = {
        "crontab": crontab,
        "ledger": ledger,
        "queues": {"backup": 1, "reindex": 1},
        "claim_time": float(os.environ["CLAIM_TIME"]),
    }
    return [*raft, (cron.Cron, options), (Watchdog, None)]


# What the test calls on a node.


def request(name, count):
    for _ in range(count):
        cron.run_now(name)


def pause(names):
    for name in names:
        cron.pause(name)


def rows():
    return [(row.id, row.name, row.state, row.holder, row.reason) for row in cron.runs(most=99_999)]


def raft_leader():
    return ra.members("cron")[1]
