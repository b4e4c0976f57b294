"""The hook around a plain job when ``Cron`` has no ``around``."""

import sys
from collections.abc import Generator
from contextlib import contextmanager
from typing import Any

from otpy.runtime._current import current


@contextmanager
def closing_connections() -> Generator[None, None, None]:
    """Return the connections that Django keeps for the job's thread, which ends with the job."""
    has_own_thread = not current().node.simulated
    try:
        yield
    finally:
        connections: Any = getattr(sys.modules.get("django.db"), "connections", None)
        if (
            has_own_thread
            and connections is not None
            and sys.modules["django.conf"].settings.configured
        ):
            connections.close_all()
