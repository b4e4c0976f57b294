"""A cluster of OS processes that run the shop, and a look at it."""

import json

import pytest

from otpy._inspection.cluster import inspecting
from tests.inspection import shop

A, B, C = (f"{short}@127.0.0.1" for short in "abc")


class Looked:
    """A cluster, and the one who looks at it."""

    def __init__(self, nodes, cluster):
        self.nodes, self.cluster = nodes, cluster

    def ask(self, question, node=B, **options):
        """Return the answer of one node, which must be plain."""
        (found,) = self.cluster.ask(question, of=[node], timeout=30.0, **options)
        json.dumps(found, allow_nan=False)
        return found


@pytest.fixture
def start(cluster):
    """Start a cluster with the shop on each node, and look at it until the test ends."""
    looks = []

    def begin(count=2):
        nodes = cluster(count, modules=[shop])
        nodes.start_all(shop.CHILDREN)
        look = inspecting(cookie=nodes.cookie, directory=nodes.directory)
        looks.append(look)
        return Looked(nodes, look.__enter__())

    yield begin
    for look in looks:
        look.__exit__(None, None, None)
