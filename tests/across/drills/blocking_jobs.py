"""Elected jobs that know nothing of otpy. Each start records its steps under a key of its own."""

import os
import secrets
import time
from contextlib import suppress

import schedule

from otpy import Postgres, Task, supervisor
from otpy.testing import record

URL = f"postgresql://postgres@{os.environ.get('ADDRESS')}/postgres"
TTL = float(os.environ.get("TTL", "5"))
SLEEP = float(os.environ.get("SLEEP", "2"))
SHUTDOWN = float(os.environ.get("SHUTDOWN", "5"))


def sleeping():
    copy = secrets.token_hex(8)
    while True:
        record("sleeping", copy)
        time.sleep(SLEEP)


def scheduled():
    scheduler = schedule.Scheduler()
    scheduler.every(SLEEP).seconds.do(record, "scheduled", secrets.token_hex(8))
    while True:
        scheduler.run_pending()
        time.sleep(SLEEP / 2)


class Isolated(Task, isolated=True):
    @classmethod
    def run(cls, arg):
        copy = secrets.token_hex(8)
        while True:
            with suppress(BaseException):  # only a kill ends it
                record("isolated", copy)
                time.sleep(0.02)


def elected(name, child, **options):
    return supervisor.child_spec(child, id=name, election=Postgres(name, URL, ttl=TTL), **options)


def isolated():
    return [elected("isolated", Isolated)]


def children():
    return [
        elected("sleeping", (Task, sleeping), shutdown=SHUTDOWN),
        elected("scheduled", (Task, scheduled), shutdown=SHUTDOWN),
        *isolated(),
    ]
