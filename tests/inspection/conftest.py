"""The fixtures that the tests of this folder get without an import."""

from tests.inspection.looking import start

__all__ = ["start"]
