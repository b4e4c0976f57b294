"""Waiting for locks in the SQLite database that Django keeps in memory for its tests."""

import sqlite3
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from django.db import OperationalError
from django.db.backends.signals import connection_created
from django.dispatch import receiver

from otpy._stores.sqlite import LOCK_PAUSE
from otpy._system import clocks
from otpy.django._settings import is_testing
from otpy.horde._storage.sql import TIMEOUT, Change, UserRows
from otpy.horde._storage.sqlite import Memory
from otpy.terms.errors import StoreError


class SharedMemory(Memory):
    """Django's in-memory test database, which a test may read while a horde writes to it."""

    def write_with_rows(self, changes: list[Change], rows: UserRows) -> list[str]:
        return _when_unlocked(partial(super().write_with_rows, changes, rows))


@receiver(connection_created)
def _retry_locked_queries_in_tests(connection: Any, **_: object) -> None:
    """Make a test's queries wait while a horde saves, as they would with a database file."""
    is_of_test = is_testing() and threading.current_thread() is threading.main_thread()
    is_in_memory = connection.vendor == "sqlite" and connection.is_in_memory_db()
    if is_of_test and is_in_memory and _waiting not in connection.execute_wrappers:
        # Insert at the front, because Django pops the last wrapper at the end of an
        # ``execute_wrapper`` block.
        connection.execute_wrappers.insert(0, _waiting)


def _waiting(execute: Any, sql: Any, params: Any, many: bool, context: Any) -> Any:
    run = partial(execute, sql, params, many, context)
    # ``executemany`` is not retried, because some of its statements may have run already.
    return run() if many else _when_unlocked(run)


def _when_unlocked[T](attempt: Callable[[], T]) -> T:
    """Call ``attempt``, and retry it while another connection holds a lock.

    SQLite itself waits for a lock only if the database is a file.
    """
    until = clocks.monotonic() + TIMEOUT
    while True:
        try:
            return attempt()
        except (OperationalError, StoreError) as error:
            code = getattr(error.__context__, "sqlite_errorcode", None)
            if code != sqlite3.SQLITE_LOCKED_SHAREDCACHE or clocks.monotonic() > until:
                raise
        time.sleep(LOCK_PAUSE)
