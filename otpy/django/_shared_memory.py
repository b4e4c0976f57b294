"""Waiting for locks in the SQLite database that Django keeps in memory for its tests."""

import sqlite3
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from django.db import OperationalError
from django.db.backends.signals import connection_created
from django.dispatch import receiver

from otpy._stores.sqlite import LOCK_PAUSE
from otpy.django._settings import is_testing
from otpy.horde._storage.sql import TIMEOUT, Change, UserRows
from otpy.horde._storage.sqlite import Memory
from otpy.terms.errors import StoreError

T = TypeVar("T")


class SharedMemory(Memory):
    """Django's test database in memory, whose tables a test reads while keys write their rows."""

    def write_with_rows(self, changes: list[Change], rows: UserRows) -> list[str]:
        return _when_unlocked(partial(super().write_with_rows, changes, rows))


@receiver(connection_created)
def _let_tests_wait(connection: Any, **_: object) -> None:
    """Let the queries of a test wait for the saves of keys, as they would with a file."""
    is_of_test = is_testing() and threading.current_thread() is threading.main_thread()
    is_in_memory = connection.vendor == "sqlite" and connection.is_in_memory_db()
    if is_of_test and is_in_memory and _waiting not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _waiting)  # Django pops the last one


def _waiting(execute: Any, sql: Any, params: Any, many: bool, context: Any) -> Any:
    run = partial(execute, sql, params, many, context)
    return run() if many else _when_unlocked(run)  # a part of many statements may have been done


def _when_unlocked(attempt: Callable[[], T]) -> T:
    """Wait for the lock of another connection, which SQLite itself does only for files."""
    until = time.monotonic() + TIMEOUT
    while True:
        try:
            return attempt()
        except (OperationalError, StoreError) as error:
            code = getattr(error.__context__, "sqlite_errorcode", None)
            if code != sqlite3.SQLITE_LOCKED_SHAREDCACHE or time.monotonic() > until:
                raise
        time.sleep(LOCK_PAUSE)
