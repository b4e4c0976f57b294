"""What ends with the test, whatever ends it: every OS process of its clusters."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from otpy.testing import Cluster, eventually
from otpy.testing import _cluster as cluster
from otpy.testing._fork_server import ForkServer
from tests.helpers import programs
from tests.helpers.os_processes import runs
from tests.helpers.programs import PYTHON, own_home

HOLDS = """
import os, signal, sys
from otpy.testing import Cluster
with Cluster(3) as c:
    if sys.argv[1:]:
        c.pause(sys.argv[1])
    heir = os.fork()  # it inherits every connection to the nodes and to their server
    if heir == 0:
        signal.pause()
    print(heir, *map(c.pid, c.nodes), c._forks.pid, flush=True)
    sys.stdin.read()
"""


def await_ends(pids: list[int]) -> None:
    eventually(lambda: not any(map(runs, pids)))


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
@pytest.mark.parametrize("paused", [(), ("c",)], ids=["all run", "one paused"])
def test_nodes_end_with_a_killed_test_also_a_paused_one(
    number: int, paused: tuple[str, ...], tmp_path: Path
) -> None:
    with programs.running(
        [PYTHON, "-c", HOLDS, *paused],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=own_home(tmp_path),  # nobody is left to remove its temporary folder
    ) as program:
        assert program.stdout is not None
        heir, *pids = map(int, program.stdout.readline().split())
        assert len(pids) == 4
        program.send_signal(number)
        assert program.wait(10) == -number
        try:
            await_ends(pids)
        finally:
            os.kill(heir, signal.SIGKILL)


@pytest.mark.linux
def test_nodes_end_when_the_server_that_forked_them_is_killed() -> None:
    forks = ForkServer()
    c = Cluster(2, forks=forks).open()
    pids = [c.pid(name) for name in c.nodes]
    c.pause("b")
    os.kill(forks.pid, signal.SIGKILL)
    await_ends(pids)
    with pytest.raises(OSError, match="fork server"):
        c.close()
    forks.close()


def test_the_fork_server_ends_with_a_cluster_whose_network_fails(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pids = []

    def failing(switch: int, nodes: int) -> None:
        pids.append(switch)
        raise OSError("no bridge")

    monkeypatch.setattr(cluster, "check_possible", lambda: None)
    monkeypatch.setattr(cluster, "ForkServer", lambda apart: ForkServer())  # in no namespace
    monkeypatch.setattr(cluster, "Namespaces", failing)
    failed = Cluster(1, network="netns")
    with pytest.raises(OSError, match="no bridge"):
        failed.open()
    assert len(pids) == 1
    await_ends(pids)


def test_a_cluster_that_cannot_open_leaves_the_fork_server_of_others_alone(
    monkeypatch: pytest.MonkeyPatch, otpy_fork_server: ForkServer
) -> None:
    def failing(prefix: tuple[str, ...]) -> None:
        raise OSError("no server")

    closed: list[int] = []
    monkeypatch.setattr(otpy_fork_server, "close", lambda: closed.append(1))
    monkeypatch.setattr(cluster, "check_possible", lambda: None)
    monkeypatch.setattr(cluster, "ForkServer", failing)
    with pytest.raises(OSError, match="no server"):
        Cluster(1, network="netns", forks=otpy_fork_server).open()
    assert not closed


@pytest.mark.linux
def test_the_fork_server_has_one_thread_so_that_it_may_fork() -> None:
    forks = ForkServer()
    try:
        assert len(list(Path(f"/proc/{forks.pid}/task").iterdir())) == 1
    finally:
        forks.close()


def test_a_server_that_cannot_start_says_so() -> None:
    with pytest.raises(OSError, match="has ended"):
        ForkServer(("false",))
