"""The fixtures that the tests of this folder get without an import."""

from tests.distribution.ways import both_ways
from tests.helpers.nodes import cluster

__all__ = ["both_ways", "cluster"]
