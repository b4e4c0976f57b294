"""The fixtures that the tests of this folder get without an import."""

from tests.distribution.meshes import join
from tests.distribution.ways import both_ways

__all__ = ["both_ways", "join"]
