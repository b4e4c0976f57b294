"""The ledgers of tests whose transaction is rolled back, as that of Django's ``TestCase``.

otpy's connections are not part of that transaction, so their rows would outlast the test. Such a
test gets a ledger in memory instead, which ends with its ``atomic`` block.
"""

import sqlite3
import threading
from contextlib import closing
from typing import Any
from weakref import WeakKeyDictionary

from django import db
from django.apps import apps
from django.db.backends.signals import connection_created

from otpy.cron._sqlite import MemoryDatabase

# Relies on internals of Django: ``atomic_blocks`` and ``_from_testcase``. If these change,
# production is not affected, but cron's entries and the states of durable servers silently outlast
# a test. Check with tests/django/test_inside.py.


class RollbackLedgers:
    """A ledger for each ``atomic`` block of a test. Any thread may ask for it."""

    def __init__(self) -> None:
        self._connections: dict[str, Any] = {}  # those of the main thread, which runs the tests
        self._ledgers: WeakKeyDictionary[Any, dict[object, MemoryDatabase]] = WeakKeyDictionary()
        self._lock = threading.Lock()
        connection_created.connect(self._connected)

    def _connected(self, connection: Any, **_: object) -> None:
        alias = connection.alias
        is_main = threading.current_thread() is threading.main_thread()
        if is_main and alias in db.connections and db.connections[alias] is connection:
            self._connections[alias] = connection

    def current(self, alias: str, schema: object) -> MemoryDatabase | None:
        """Return the ledger of the running test, or None unless that will be rolled back."""
        connection = self._connections.get(alias)
        ledger = None
        # ``atomic_blocks`` and ``_from_testcase`` are undocumented. They are read with a default,
        # so that production keeps working if Django removes them.
        blocks = tuple(getattr(connection, "atomic_blocks", ()))
        for block in blocks:  # the test class's ``atomic`` block comes before the test's own
            if getattr(block, "_from_testcase", False):
                with self._lock:
                    known = self._ledgers.setdefault(block, {})
                    if schema not in known:
                        known[schema] = _copy_of(ledger)
                    ledger = known[schema]
        return ledger


def database_of_test(alias: str, purpose: object) -> MemoryDatabase | None:
    """Return the database of a test that will be rolled back, for a ledger's schema or for keys."""
    config: Any = apps.app_configs.get("otpy")
    ledgers = getattr(config, "rollback_ledgers", None)  # the app may not be installed
    return None if ledgers is None else ledgers.current(alias, purpose)


def _copy_of(outer: MemoryDatabase | None) -> MemoryDatabase:
    """Return a new ledger with the rows that ``setUpTestData`` has stored."""
    made = MemoryDatabase()
    if outer is not None:
        with (
            closing(sqlite3.connect(outer.path, uri=True)) as source,
            closing(sqlite3.connect(made.path, uri=True)) as target,
        ):
            source.backup(target)
    return made
