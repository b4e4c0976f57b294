"""The fixtures that the tests of this folder get without an import."""

from tests.helpers.nodes import cluster

__all__ = ["cluster"]
