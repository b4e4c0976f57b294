"""The fence for one transaction on a plain connection of psycopg, psycopg2 or sqlite3."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from otpy._runtime._ending import origins
from otpy._runtime.tasks import awaited_result
from otpy.election._fence import hooks
from otpy.election._fence.guard import Guard, Transaction
from otpy.election._fence.leases import marks_of
from otpy.terms.errors import BadArgument, OtpyError

# Relies on internals of psycopg: a connection's ``_tpc``. Without that attribute, a two-phase
# transaction is not refused, and a successor waits for it once it is prepared. Check with
# tests/election/fence/test_connections.py.

ABORT = "DO $$ BEGIN RAISE 'otpy: the fence has refused this transaction'; END $$"


class ConnectionGuard(Guard):
    """The fence for a connection whose statements otpy does not see."""

    def __init__(self, connection: Any, vendor: str = "postgresql") -> None:
        super().__init__(connection, Transaction(), vendor, insists=True)
        self.wanting(origins.with_terms(marks_of))

    def fence(self) -> None:
        """Mark the current transaction, if the calling code belongs to a term.

        If no transaction is open yet, the statement that sets the mark begins one.
        """
        try:
            if marks := self.needed_marks():
                self._check_transaction()
                begins_transaction = self.is_idle()
                self.mark(marks)
                if begins_transaction:
                    hooks.refuse_block(self.driver)
        except OtpyError:
            self.roll_back()
            raise
        except Exception as error:
            if self.driver.closed and (lost := self.explain_disconnect(error)):
                raise lost from error
            raise

    def _check_transaction(self) -> None:
        if getattr(self.driver, "_tpc", None):
            self.refuse_two_phases()
        if self.is_idle() and self.has_autocommit():
            raise BadArgument(
                "election.fence(connection) covers one transaction, but this connection has "
                "autocommit. Call the function inside `with connection.transaction():`"
            )

    def roll_back(self) -> None:
        """Leave the transaction aborted, so that a caller who ignores the error cannot go on."""
        if not self.is_sqlite:
            with suppress(Exception):  # the statement is meant to fail
                self.send(ABORT)


class AsyncConnectionGuard(ConnectionGuard):
    """The fence for psycopg's ``AsyncConnection``. Its methods run under ``run_sync``."""

    def send(self, statement: str) -> Sequence[Any]:
        return self.send_async(statement, awaited_result)

    def undo(self) -> None:
        awaited_result(self.driver.rollback())

    def wait_for[T](self, function: Callable[..., T], *args: Any) -> T:
        result: T = awaited_result(asyncio.to_thread(super().wait_for, function, *args))
        return result
