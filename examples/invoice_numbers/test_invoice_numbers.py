"""The leader freezes at the worst instant, on two OS processes."""

import logging
import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from examples.invoice_numbers.invoice_numbers import LOG, children, number, numbering
from otpy import CallExit, Pid, election, erpc, process, supervisor
from otpy.testing import Cluster

# If the leader froze while renewing its term, it would keep SQLite's file locked, and nobody could
# succeed it. So another program holds that lock while it sends the signal.
FREEZER = """
import os, signal, sqlite3
if path := os.environ["DATABASE_URL"].partition("sqlite:///")[2]:
    connection = sqlite3.connect(path, timeout=30)
    connection.execute("BEGIN EXCLUSIVE")
os.kill(os.getppid(), signal.SIGSTOP)
"""


@pytest.fixture
def url(tmp_path: Path) -> str:
    """An empty database. You can also return the URL of one in PostgreSQL."""
    return f"sqlite:///{tmp_path}/books.db"


def start(url: str) -> None:
    os.environ["DATABASE_URL"] = url
    process.unlink(supervisor.start_link(children()))


def leader() -> str | None:
    pid = election.leader(numbering())
    return pid.node if isinstance(pid, Pid) else None


def freeze(record: logging.LogRecord) -> bool:
    """Stop this program, which has just read the last number."""
    LOG.removeFilter(freeze)
    subprocess.run([sys.executable, "-c", FREEZER], check=True)
    return True


def number_and_freeze(order: str) -> None:
    LOG.addFilter(freeze)
    with suppress(CallExit):
        number(order)
    LOG.info("the frozen request is over")


def test_a_frozen_leader_does_not_repeat_a_number(
    cluster: Callable[..., Cluster], url: str
) -> None:
    two = cluster(2)
    a, b = two.nodes
    two.call(a, start, url)
    assert two.call(a, number, "first") == 1
    two.call(b, start, url)

    two.call(b, erpc.cast, a, number_and_freeze, "frozen")
    two.wait_for(lambda: two.call(b, leader) == b, 30.0)
    assert two.call(b, number, "second") == 2

    two.resume(a)
    two.wait_for(lambda: "the frozen request is over" in two.logs(a), 30.0)
    assert two.call(b, number, "frozen") == 3
    assert two.call(b, number, "first") == 1
