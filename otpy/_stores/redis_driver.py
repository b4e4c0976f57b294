"""Connections to Redis for code that must load without the optional driver."""

from typing import TYPE_CHECKING

from otpy._stores.address import checked_address
from otpy._stores.redis import redis_url
from otpy._stores.server_url import needing

if TYPE_CHECKING:
    from otpy._stores.redis_connection import Primary


def primary_of(url: object) -> "Primary":
    """Return a connection that is not open yet. Raises ``BadArgument`` and ``StoreRefused``."""
    parts = checked_address(url, redis_url)
    with needing("Redis", "redis-py", "redis"):
        from otpy._stores.redis_connection import Primary
    return Primary(parts)
