"""The fixtures that the tests of this folder get without an import."""

from tests.distribution.meshes import join

__all__ = ["join"]
