"""The fixtures that the tests of this folder get without an import."""

from tests.distribution.meshes import join, usual_ctrl_c
from tests.distribution.ways import both_ways

__all__ = ["both_ways", "join", "usual_ctrl_c"]
