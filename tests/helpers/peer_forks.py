"""One fork server for many tests, because its start takes longer than most of them."""

from contextlib import contextmanager

import pytest

from otpy._system.signals import process_exists
from otpy.peer._fork_client import ForkServer


class LastingForkServer(ForkServer):
    """A fork server that outlives the nodes that use it."""

    def close(self):
        pass

    retire = close


@contextmanager
def lasting(*modules):
    from otpy.peer._program import PRELOAD  # it cannot be imported on Windows

    server = LastingForkServer([*PRELOAD, *modules], contains=True)
    try:
        yield server
    finally:
        ForkServer.close(server)


def use(node, server):
    """Let a node start its children from this server."""
    from otpy.peer._program import Programs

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
    return process_exists(os_pid)
