"""A scenario with two global names."""

from otpy import Node, Pid, global_
from tests.across.conformance.global_helpers import spawn
from tests.helpers.nodes import Cluster


def two_names(cluster: Cluster) -> tuple[Node, Node, Pid, Pid]:
    """Two nodes; "here" is of the first one, "there" of the second."""
    cluster.start("ab")
    a, b = (cluster.nodes[short] for short in "ab")
    with a.attached():
        here = spawn()
        assert global_.register_name("here", here)
    with b.attached():
        there = spawn()
        assert global_.register_name("there", there)
    return a, b, here, there
