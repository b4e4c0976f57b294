"""The fixtures that the tests of this folder get without an import."""

from tests.horde.shop import shop

__all__ = ["shop"]
