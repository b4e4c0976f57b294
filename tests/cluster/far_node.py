"""A node in another program, for remote calls."""

from collections.abc import Iterator

import pytest

from otpy import node as nodes
from otpy import start_node
from otpy.testing import Cluster, eventually
from otpy.testing._fork_server import ForkServer
from tests.across.conformance import remote
from tests.across.conformance.waiting import nothing_more

HERE, FAR = "here@127.0.0.1", "a@127.0.0.1"


@pytest.fixture
def far(otpy_fork_server: ForkServer) -> Iterator[Cluster]:
    """Another program with a node; the test is a process of a node here."""
    with (
        Cluster(1, modules=[remote], forks=otpy_fork_server) as c,
        start_node(HERE, cookie=c.cookie, directory=c.directory) as node,
        node.attached(),
    ):
        eventually(lambda: nodes.list_() == [FAR])
        yield c
        nothing_more()
