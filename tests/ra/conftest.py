"""The fixtures that the tests of this folder get without an import."""

from tests.ra.clusters import cluster, nodes

__all__ = ["cluster", "nodes"]
