"""A node in another program that tests freeze and flood."""

import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from otpy import At, GenServer, NoReply, Ok, Reply, gen_server, process
from otpy import node as nodes
from otpy.testing import eventually
from tests.distribution.ways import await_switch
from tests.helpers import programs
from tests.helpers.forking import NODE, Forked
from tests.helpers.nodes import COOKIE, Cluster
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON
from tests.helpers.stopping import stop

FAR = "far@127.0.0.1"
SINK = At("sink", FAR)
BODY = b"x" * 10_000
ENOUGH = 4000  # times BODY: more than the sockets and the busy limit hold together
Program = Forked


class Sink(GenServer[int]):
    """Counts what it is sent."""

    def init(self, arg: int, /) -> Ok[int]:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: int) -> Reply[int]:
        return Reply(state)

    def handle_info(self, message: Any, state: int) -> NoReply[int]:
        return NoReply(state + 1)


def open_sink() -> None:
    """Run there."""
    gen_server.start(Sink, 0, name="sink")


@pytest.fixture
def far(cluster: Cluster) -> Iterator[Program]:
    """Another program with a node and a sink; the test is a process of node a."""
    cluster.start("a")
    with programs.running(
        [PYTHON, "-m", "tests.cluster.busy_node", FAR, cluster.directory],
        preload=NODE,
        cookie=COOKIE,
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as program:
        assert FAR in program.stdout.readline()
        with cluster.nodes["a"].attached():
            eventually(lambda: FAR in nodes.list_())
            await_switch(cluster.meshes["a"].routing.up[FAR])
            yield program


def flood(count: int = ENOUGH) -> None:
    for _ in range(count):
        process.send(SINK, BODY)


def freeze(cluster: Cluster, far: Program) -> None:
    """Stop the other program, and fill the way to it."""
    stop(far.pid)
    process.spawn_monitor(flood)
    eventually(lambda: FAR in cluster.nodes["a"].connections.busy)
