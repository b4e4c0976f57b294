"""The leader freezes at the worst instant, on two OS processes."""

import logging
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from examples.invoice_numbers.invoice_numbers import LOG, children, number, numbering
from otpy import CallExit, Pid, election, erpc, process, supervisor
from otpy.testing import Cluster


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
    os.kill(os.getpid(), signal.SIGSTOP)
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
