"""The fixtures that the tests of this folder get without an import."""

from tests.across.conformance.runner import cpus, run

__all__ = ["cpus", "run"]
