"""The fixtures that the tests of this folder get without an import."""

from tests.released.members import start_members

__all__ = ["start_members"]
