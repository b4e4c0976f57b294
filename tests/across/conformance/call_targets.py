"""The nodes on which remote calls run."""

from dataclasses import dataclass
from typing import Any

import pytest

from otpy import (
    RemoteError,
    erpc,
    process,
    self_pid,
)
from tests.across.conformance.waiting import nothing_more
from tests.helpers.nodes import Cluster

HOW = [(place, green) for place in ("here", "there") for green in (True, False)]


@dataclass
class Place:
    """The node that is asked, and how its functions run; the test is a process of node a."""

    node: str
    green: bool
    cluster: Cluster

    def call(self, fn: Any, *args: Any, timeout: Any = 5) -> Any:
        return erpc.call(self.node, fn, *args, timeout=timeout, green=self.green)

    def ask(self, fn: Any, *args: Any, **collection: Any) -> Any:
        send: Any = erpc.send_request
        return send(self.node, fn, *args, green=self.green, **collection)

    def why(self, fn: Any, *args: Any, timeout: Any = 5) -> Any:
        with pytest.raises(RemoteError) as failed:
            self.call(fn, *args, timeout=timeout)
        return failed.value.reason


@pytest.fixture(
    params=HOW, ids=[f"{place}-{'green' if green else 'thread'}" for place, green in HOW]
)
def place(request: pytest.FixtureRequest, cluster: Cluster) -> Any:
    where_, green = request.param
    cluster.start("ab")
    with cluster.nodes["a"].attached():
        yield Place("a@127.0.0.1" if where_ == "here" else "b@127.0.0.1", green, cluster)
        clean()


def clean() -> None:
    """Nothing of a call is left in this process."""
    nothing_more()
    assert process.info(self_pid(), "monitors", "links") == {"monitors": [], "links": []}


def runs() -> Any:
    """The process that a function runs in."""
    how, pid = process.receive(tuple, timeout=5)
    assert how == "runs"
    return pid
