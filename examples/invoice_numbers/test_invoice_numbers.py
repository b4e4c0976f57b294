"""The leader freezes at the worst instant, on two OS processes."""

import logging
import os
import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import pytest

from examples.invoice_numbers.invoice_numbers import LOG, children, number, numbering
from otpy import CallExit, Pid, election, erpc, process, supervisor
from otpy.testing import Cluster, eventually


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


def number_slowly(order: str, go_on: Path) -> None:
    """Ask for a number, and hold up the leader after it has read the last one."""

    def hold_up(record: logging.LogRecord) -> bool:
        LOG.removeFilter(hold_up)
        LOG.info("the last number has been read")
        return eventually(go_on.exists, 60.0)

    LOG.addFilter(hold_up)
    with suppress(CallExit):
        number(order)
    LOG.info("the frozen request is over")


def freeze(nodes: Cluster, node: str, url: str) -> None:
    # If the node froze while renewing its term, it would keep SQLite's file locked, and nobody
    # could succeed it. So the test holds that lock until the node has stopped.
    path = url.partition("sqlite:///")[2] or ":memory:"
    with closing(sqlite3.connect(path, timeout=30)) as connection:
        connection.execute("BEGIN EXCLUSIVE")
        nodes.pause(node)


def test_a_frozen_leader_does_not_repeat_a_number(
    cluster: Callable[..., Cluster], url: str, tmp_path: Path
) -> None:
    two = cluster(2)
    a, b = two.nodes
    two.call(a, start, url)
    assert two.call(a, number, "first") == 1
    two.call(b, start, url)

    go_on = tmp_path / "go on"
    two.call(b, erpc.cast, a, number_slowly, "frozen", go_on)
    two.wait_for(lambda: "the last number has been read" in two.logs(a), 30.0)
    freeze(two, a, url)
    go_on.touch()
    two.wait_for(lambda: two.call(b, leader) == b, 30.0)
    assert two.call(b, number, "second") == 2

    two.resume(a)
    two.wait_for(lambda: "the frozen request is over" in two.logs(a), 30.0)
    assert two.call(b, number, "frozen") == 3
    assert two.call(b, number, "first") == 1
