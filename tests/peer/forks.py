"""One fork server for many tests, because its start takes longer than most of them."""

import os
from contextlib import contextmanager
from pathlib import Path

import pytest

from otpy.peer._fork_client import ForkServer
from otpy.peer._program import PRELOAD, Programs


class LastingForkServer(ForkServer):
    """A fork server that outlives the nodes that use it."""

    def close(self):
        pass

    retire = close


@contextmanager
def lasting(*modules):
    server = LastingForkServer([*PRELOAD, *modules], contains=True)
    try:
        yield server
    finally:
        ForkServer.close(server)


def use(node, server):
    """Let a node start its children from this server."""
    node.own(Programs)._server = server


@pytest.fixture(scope="session")
def fork_server():
    with lasting() as server:
        yield server


@pytest.fixture
def forks(node, fork_server):
    """A node whose isolated processes start fast."""
    use(node, fork_server)
    return fork_server


def exists(os_pid):
    """Whether an OS process exists, even as a zombie."""
    return Path(f"/proc/{os_pid}").exists()


def runs(os_pid):
    """Whether an OS process has not ended. Nobody may be left to reap it."""
    try:
        return Path(f"/proc/{os_pid}/stat").read_bytes().rpartition(b")")[2].split()[0] != b"Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def children_of(os_pid):
    found = []
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        try:
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        except OSError:
            continue
        if int(fields[1]) == os_pid:
            found.append(int(pid))
    return found
