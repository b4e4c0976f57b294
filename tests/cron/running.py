"""Starting a ``Cron``, and waiting for its runs."""

from contextlib import closing

import pytest

from otpy import cron, process
from otpy.cron import Cron
from otpy.cron._urls import open_database
from otpy.testing import assert_receive, eventually

RARELY = "0 0 29 2 *"


@pytest.fixture
def start(start_supervised, ledger):
    """Start ``Cron`` with a crontab and options."""

    def begin(*crontab, **options):
        return start_supervised((Cron, {"crontab": crontab, "ledger": ledger, **options}))

    return begin


@pytest.fixture
def database(ledger):
    with closing(open_database(ledger)) as database:
        database.open()
        yield database


def notify(pid, seconds=0.0):
    """A job that sends its slot to a process."""

    def job(slot):
        process.send(pid, ("ran", slot))
        process.sleep(seconds)

    return job


def next_slot():
    return assert_receive(tuple, timeout=30.0)[1]


def ended(name, state="done"):
    """Wait for the last row of an entry to end so."""
    return eventually(lambda: (row := cron.last_run(name)) and row.state == state and row)
