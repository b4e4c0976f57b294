"""The fixtures that the tests of this folder get without an import."""

from tests.horde.shop import shop
from tests.logs import quiet_log

__all__ = ["quiet_log", "shop"]
