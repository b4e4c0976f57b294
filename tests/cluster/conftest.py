"""The fixtures that the tests of this folder get without an import."""

from tests.cluster.nodes import cluster
from tests.distribution.ways import both_ways

__all__ = ["both_ways", "cluster"]
