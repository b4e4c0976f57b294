"""The hook around a plain job in a Django program that does not have otpy's app installed."""

import sys
from collections.abc import Generator
from contextlib import contextmanager
from importlib import import_module

from otpy._runtime._current import current
from otpy._runtime.framework import JOINED


@contextmanager
def closing_connections() -> Generator[None]:
    """Return the connections that Django keeps for the job's thread, which ends with the job."""
    has_own_thread = not current().node.simulated
    try:
        yield
    finally:
        if has_own_thread and JOINED.framework is None and _is_django_configured():
            import_module("django.db").connections.close_all()


def _is_django_configured() -> bool:
    return "django.db" in sys.modules and bool(import_module("django.conf").settings.configured)
