"""The lock that a job holds on an SQLite file while it is inside ``slot.transaction()``.

A living job keeps the lock as long as it likes. The thread of a killed job may never return, so
another thread rolls its transaction back.
"""

import sqlite3
import threading
from collections.abc import Generator
from contextlib import contextmanager, suppress

from otpy._stores.sqlite import is_locked
from otpy._system import clocks
from otpy.terms.errors import StoreError

RUNNING_TIME = 0.5  # seconds after its last sign for which a statement may still be running
PROGRESS_STEPS = 100_000  # steps of SQLite's virtual machine between two signs of a statement


def is_locked_out(error: BaseException | None) -> bool:
    return error is not None and (is_locked(error) or is_locked_out(error.__cause__))


class JobLock:
    """The lock of one job. Times are those of the monotonic clock."""

    def __init__(self) -> None:
        self.since: float | None = None  # None while the job does not have the lock
        self._connection: sqlite3.Connection | None = None
        self._active_at = 0.0
        self._is_revoked = False
        self._revoking = threading.Lock()

    @contextmanager
    def held(self, connection: sqlite3.Connection) -> Generator[None]:
        """Surround the statements of a job. Raises ``StoreError`` if ``revoke`` has undone them."""
        connection.set_trace_callback(self._note_activity)
        connection.set_progress_handler(self._note_activity, PROGRESS_STEPS)
        self.since = self._active_at = clocks.monotonic()
        self._is_revoked, self._connection = False, connection
        try:
            yield
        except sqlite3.Error:
            if not self._is_revoked:
                raise
        finally:
            with self._revoking, suppress(sqlite3.Error):  # the job may have closed the connection
                self.since = self._connection = None
                connection.set_trace_callback(None)
                connection.set_progress_handler(None, 0)
                if self._is_revoked:  # Django uses its connection again
                    connection.execute("PRAGMA query_only = OFF")
        if self._is_revoked:
            raise StoreError("slot.transaction() was rolled back: its job was killed")

    def _note_activity(self, *_: object) -> None:
        self._active_at = clocks.monotonic()

    def revoke(self) -> None:
        """Roll the transaction back from another thread, or at least interrupt its statement."""
        with self._revoking:
            connection = self._connection
            if connection is None:
                return
            self._is_revoked = True
            with suppress(sqlite3.Error):  # the interrupted statement has not ended yet
                if clocks.monotonic() - self._active_at < RUNNING_TIME:
                    connection.interrupt()
                # Outside a transaction the job's next statements would commit one by one.
                connection.execute("PRAGMA query_only = ON")
                connection.rollback()
                self.since = self._connection = None
