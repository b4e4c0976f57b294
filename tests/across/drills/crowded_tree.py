"""Debian's cron as an elected child, beside two children that could also have left an orphan."""

import os
import signal

from otpy import Command, Task, election, supervisor


class Idle(Task, isolated=True):
    @classmethod
    def run(cls, _):
        print("the task runs", flush=True)
        signal.pause()


def children():
    url = os.environ["OTPY_ELECTION"]
    leads = election.in_database(os.environ["ELECTION"], url, ttl=float(os.environ["TTL"]))
    return [
        (Command, ["sh", "-c", "echo the command runs; exec sleep infinity"]),
        Idle,
        supervisor.child_spec((Command, ["cron", "-f"]), election=leads),
    ]
