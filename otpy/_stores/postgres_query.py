"""A query to PostgreSQL that one thread may send and another one may finish.

This module uses libpq directly, because psycopg's cursor cannot pause a query. For a short query,
the cursor also takes more time than the server does.
"""

from typing import Any

import psycopg
from psycopg.abc import Transformer
from psycopg.errors import error_from_result
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGconn, PGresult

from otpy._stores.libpq import LONGEST_POLL
from otpy._system import clocks
from otpy._system.polling import READABLE, WRITABLE, new_poll

# Relies on internals of psycopg: ``error_from_result``, and ``set_pgresult`` and ``load_rows`` of a
# ``Transformer``. If these change, requests to PostgreSQL fail. Check with
# tests/horde/test_own_checks.py.

Row = tuple[Any, ...]


class Query:
    """Statements that the constructor sends in one message. ``transformer`` converts the rows."""

    __slots__ = ("_pgconn", "_results", "_transformer", "error")

    def __init__(self, pgconn: PGconn, message: bytes, transformer: Transformer) -> None:
        self._pgconn = pgconn
        self._transformer = transformer
        self._results: list[list[Row]] = []
        self.error: psycopg.Error | None = None
        try:
            pgconn.send_query(message)
        except psycopg.Error as error:
            self.error = error

    def results(self, until: float) -> list[list[Row]] | None:
        """Wait for the statements' result sets. On failure, set ``error`` and return None.

        Also return None if the answer is incomplete at ``until``. The connection then stays
        occupied, and a further call goes on waiting.
        """
        pgconn = self._pgconn
        try:
            while not pgconn.is_busy() or self._receive(until):
                if (result := pgconn.get_result()) is None:
                    return self._results if self.error is None else None
                if result.status != ExecStatus.COMMAND_OK:
                    self._take(result)
        except psycopg.Error as error:
            # Keep the first error, because it may be the server's reason for disconnecting.
            self.error = self.error or error
        return None

    def _receive(self, until: float) -> bool:
        """Finish sending the message, read input, and return whether a result arrived in time."""
        pgconn = self._pgconn
        poll = new_poll()
        while True:
            left = max(0.0, until - clocks.monotonic())
            poll.register(pgconn.socket, READABLE | WRITABLE if pgconn.flush() else READABLE)
            poll.poll(min(left, LONGEST_POLL) * 1000)
            pgconn.consume_input()
            if not pgconn.is_busy():
                return True
            if not left:
                return False

    def _take(self, result: PGresult) -> None:
        transformer = self._transformer
        if result.status == ExecStatus.TUPLES_OK:
            transformer.set_pgresult(result)
            self._results.append(transformer.load_rows(0, result.ntuples, tuple))
        elif result.status == ExecStatus.FATAL_ERROR:
            self.error = self.error or error_from_result(result, transformer.encoding)
