"""What the tests of metrics and traces share."""

import pytest

from tests.helpers.nodes import Cluster


@pytest.fixture
def mesh(tmp_path):
    """An empty cluster of nodes in this program."""
    made = Cluster(tmp_path / "nodes")
    yield made
    made.stop()
