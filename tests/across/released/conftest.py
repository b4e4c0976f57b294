"""The fixtures that the tests of this folder get without an import."""

from tests.across.released.members import start_members
from tests.across.released.samples import reader, shared_reader

__all__ = ["reader", "shared_reader", "start_members"]
