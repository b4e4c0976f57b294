"""Fake nodes with a real mesh, and what it takes to see that they are one."""

import signal
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from otpy._distribution.mesh import Mesh
from otpy._distribution.start import start_mesh
from otpy._runtime.logger import LOG_THREAD
from tests.distribution.fakes import FakeNode

Join = Callable[..., FakeNode]
LOG_TIMEOUT = 30.0  # seconds


def has_ipv6() -> bool:
    """Whether this machine has the address ::1."""
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


needs_ipv6 = pytest.mark.skipif(not has_ipv6(), reason="needs IPv6")


@pytest.fixture
def join(tmp_path: Path) -> Iterator[Join]:
    """Start a node: ``join(name, cookie=..., bits=..., **options of start_mesh)``."""
    meshes: list[Mesh] = []

    def make(
        name: str, cookie: str = "cookie of the tests", bits: int = 0, **more: Any
    ) -> FakeNode:
        node = FakeNode(name, bits)
        if "discovery" not in more:
            more.setdefault("directory", tmp_path)
        meshes.append(start_mesh(node, cookie=cookie, **more))  # type: ignore[arg-type]  # a fake
        return node

    yield make
    for mesh in meshes:
        mesh.stop()
    # A mesh may log as it stops. Unlike a real node, a fake one does not wait for the handlers.
    LOG_THREAD.settle(LOG_TIMEOUT)


def meshed(*nodes: FakeNode) -> bool:
    """Whether each of these nodes is connected to all the others, and to nobody else."""
    names = sorted(node.name for node in nodes)
    return all(node.router.nodes() == [n for n in names if n != node.name] for node in nodes)


@pytest.fixture
def usual_ctrl_c():
    """Give SIGINT to Python's own handler, whatever earlier tests have left in its place."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)
