"""Connections to PostgreSQL whose every wait has a deadline, and ends when their process is killed.

psycopg alone gives neither: the server's own limits do not help while the server is stopped, and
libpq waits for a host that has vanished as long as the kernel does.

No session state is used and no statement is prepared, so a pooler may give each transaction
another connection to the server.
"""

import selectors
import socket
from base64 import b64encode
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cached_property
from typing import Any, LiteralString, cast

import psycopg
from psycopg import abc, pq
from psycopg.abc import PQGen
from psycopg.adapt import Transformer
from psycopg.rows import tuple_row

from otpy._stores import libpq
from otpy._stores.address import checked_address
from otpy._stores.conninfo import Conninfo, Params, conninfo_of, without_denied_certificate
from otpy._stores.dialer import Dialer, wait
from otpy._stores.owner import own_socket
from otpy._stores.postgres import BEGIN_ON_PRIMARY, NO_PRIMARY, READ_COMMITTED, READ_ONLY
from otpy._stores.postgres_query import Query
from otpy._stores.postgres_query import Row as Row
from otpy._stores.route import is_socket_path
from otpy._system import clocks
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import without
from otpy.terms.values import INFINITE

# Relies on internals of psycopg: all waits go through ``Connection.wait``. If that changes,
# requests silently lose their deadline. Check with tests/election/test_postgres.py.
#
# Relies on internals of psycopg: a connection's ``lock``. If that attribute changes, requests to
# PostgreSQL fail. Check with tests/horde/test_own_checks.py.

LASTING = (psycopg.ProgrammingError, psycopg.DataError, psycopg.NotSupportedError)
LONG_BYTES = 16_384  # from this length on, bytes are sent as base64
IDLE = pq.TransactionStatus.IDLE
TIMED_OUT = (psycopg.errors.QueryCanceled, psycopg.errors.LockNotAvailable)
# Since PostgreSQL 14, the server reports these parameters when a client connects.
READ_ONLY_FLAGS = (b"default_transaction_read_only", b"in_hot_standby")
NOT_FROM_UTF8 = (b"SQL_ASCII", b"MULE_INTERNAL")  # the server cannot convert UTF-8 to these
# Python's Japanese codecs turn the yen sign into a backslash, and the overline into a tilde.
MISTAKEN_FOR_ASCII = "\N{YEN SIGN}\N{OVERLINE}"


class _Cursor(psycopg.Cursor[Row]):
    """psycopg's cursor, whose long operations run inside ``Connection.occupied``."""

    def _occupied(self) -> AbstractContextManager[None]:
        return cast("Connection", self.connection).occupied()

    def executemany(self, *args: Any, **kwargs: Any) -> None:
        with self._occupied():
            super().executemany(*args, **kwargs)

    def stream(self, *args: Any, **kwargs: Any) -> Iterator[Row]:
        with self._occupied():
            yield from super().stream(*args, **kwargs)

    @contextmanager
    def copy(self, *args: Any, **kwargs: Any) -> Generator[psycopg.Copy]:
        with self._occupied(), super().copy(*args, **kwargs) as copy:
            yield copy


class Connection(psycopg.Connection[Row]):
    """A connection that belongs to the current process. ``until`` limits whatever it waits for."""

    until = INFINITE  # by the monotonic clock
    guard: socket.socket  # libpq's socket once more: shutting it down wakes a thread in libpq
    # This surrounds the calls that keep the connection occupied while their caller's code runs.
    occupied: Callable[[], AbstractContextManager[None]] = nullcontext

    @classmethod
    def to(cls, params: Params, until: float) -> "Connection":
        """Connect to one host. Raises ``TimeoutError`` and ``psycopg.OperationalError``."""
        connection = cls(libpq.connect(params, until), tuple_row)
        connection.guard = socket.socket(fileno=socket.dup(connection.fileno()))
        own_socket(connection.guard, connection.close)
        connection.autocommit = True
        connection.prepare_threshold = None
        connection.cursor_factory = _Cursor
        return connection

    @cached_property
    def _transformer(self) -> abc.Transformer:
        return Transformer(self)

    @property
    def could_switch_to_utf8(self) -> bool:
        setting = self.pgconn.parameter_status
        is_other = setting(b"client_encoding") not in (None, b"UTF8", b"utf8")
        return is_other and setting(b"server_encoding") not in NOT_FROM_UTF8

    def check_primary(self, until: float) -> None:
        """Close a new connection and raise psycopg's error if the server is read-only.

        If the startup parameters indicate a standby, a query confirms that, because PgBouncer keeps
        reporting the old parameters after the server has been promoted.
        """
        if all(self.pgconn.parameter_status(name) == b"off" for name in READ_ONLY_FLAGS):
            return
        try:
            self.ask(BEGIN_ON_PRIMARY, {}, until)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self.guard.close()
        super().close()

    @contextmanager
    def pipeline(self) -> Generator[psycopg.Pipeline]:
        with self.occupied(), super().pipeline() as pipeline:
            yield pipeline

    def wait[T](self, gen: PQGen[T], *args: Any, **kwargs: Any) -> T:
        """Do what psycopg's method does, but raise ``TimeoutError`` at ``until``."""
        return super().wait(self._limited(gen), *args, **kwargs)

    def _limited[T](self, gen: PQGen[T]) -> PQGen[T]:
        try:
            wanted = next(gen)
            while True:
                ready = yield wanted
                if clocks.monotonic() >= self.until:
                    raise TimeoutError("no answer in time")
                # Let libpq try even if the socket is not ready; see ``libpq.LONGEST_POLL``.
                wanted = gen.send(ready or wanted)
        except StopIteration as over:
            result: T = over.value
            return result

    def ask(
        self,
        statements: LiteralString,
        values: Mapping[str, Any],
        until: float,
        *more: str,
        may_stay_open: bool = False,
    ) -> list[list[Row]]:
        """Send statements in one message, as one transaction, and return each result set.

        ``more`` are further statements whose values are already inlined. They are passed separately
        so that psycopg can cache its parse of ``statements``. The connection is closed if the
        statements have not finished by ``until``, or have left a transaction open without
        ``may_stay_open``.
        """
        self.until = until
        try:
            transformer, rest = Transformer(self), ";".join(["", *more])
            if (encoding := transformer.encoding) != "utf-8":
                _check_encoding(rest, encoding)
            message = b"".join([*self._bound(statements, values, encoding), rest.encode(encoding)])
            with self.lock:
                query = Query(self.pgconn, message, transformer)
                results = query.results(until)
            if results is None:
                raise query.error or TimeoutError("no answer in time")
            return results
        finally:
            status = self.pgconn.transaction_status
            if status != IDLE and not (may_stay_open and status == pq.TransactionStatus.INTRANS):
                self.close()

    def _bound(self, sql: LiteralString, values: Mapping[str, Any], encoding: str) -> list[bytes]:
        """Return the pieces of a message. psycopg would double long bytes, and copy them often."""
        for name, value in values.items():
            if type(value) is bytes and len(value) >= LONG_BYTES and f"%({name})s" in sql:
                parts: Any = sql.split(f"%({name})s", 1)  # each is a part of the literal
                before, after = (self._bound(part, values, encoding) for part in parts)
                return [*before, b"decode('", b64encode(value), b"', 'base64')", *after]
        return [psycopg.ClientCursor(self).mogrify(sql, values).encode(encoding)]

    def send(self, statements: str) -> Query:
        """Send a query without waiting. It must be ASCII, and select only a few short rows."""
        return Query(self.pgconn, statements.encode(), self._transformer)

    def notices(self, until: float) -> list[str]:
        """Wait for notices; return their payloads, or an empty list at ``until``."""
        self.until = INFINITE  # the calls of psycopg here do not wait
        while True:
            # Read before polling, because the end of a TLS record may be in OpenSSL's buffer.
            self.pgconn.consume_input()
            payloads = [notice.payload for notice in self.notifies(timeout=0)]
            # Also collect the notifications that libpq queued during ``ask``.
            while (notice := self.pgconn.notifies()) is not None:
                payloads.append(notice.extra.decode(self.info.encoding))
            left = until - clocks.monotonic()
            if payloads or left <= 0:
                return payloads
            wait(self.fileno(), selectors.EVENT_READ, left)


def _check_encoding(sql: str, encoding: str) -> None:
    """Raise ``UnicodeEncodeError`` if encoding ``sql`` would change the meaning of its literals."""
    for character in MISTAKEN_FOR_ASCII:
        if character in sql and character.encode(encoding).isascii():
            raise UnicodeEncodeError(encoding, character, 0, 1, "it would become another character")


class Database(Dialer[Conninfo, Connection]):
    """A connection to a writable server. Raises ``BadArgument`` for a bad URL.

    The connection uses UTF-8 unless the URL sets a ``client_encoding``. With ``prefers_utf8``, that
    setting is ignored if the database supports UTF-8, because other encodings lack or change some
    characters.
    """

    def __init__(self, url: object, prefers_utf8: bool = False) -> None:
        self._prefers_utf8 = prefers_utf8
        super().__init__("PostgreSQL", checked_address(url, conninfo_of), self._log_in)

    @property
    def is_open(self) -> bool:
        """Input on an idle socket may be a notice, so only a request can detect a lost server."""
        return self.connection is not None and not self.connection.closed

    def _socket(self) -> socket.socket | None:
        return None if self.connection is None else self.connection.guard

    def ask(
        self,
        statements: LiteralString,
        values: Mapping[str, Any],
        timeout: float,
        once: bool = False,
        is_write: bool = False,
        more: Sequence[str] = (),
    ) -> list[list[Row]]:
        """Run statements on a writable server, as ``Connection.ask`` does.

        Their transaction has the isolation level READ COMMITTED. With ``is_write`` the server is
        not checked first, because a standby refuses such statements by itself.

        If a reused connection turns out to be closed or read-only, the statements are retried on a
        new connection, unless ``once`` is true. Raises ``StoreError`` if the server does not
        answer, and the next call then tries another server first. Raises ``StoreRefused`` if a
        retry would fail too. If the server has reported an error, that error is the exception's
        cause.
        """
        until = clocks.monotonic() + timeout
        while True:
            kept = self.connection
            connection = self.connected(until)
            try:
                if is_write:
                    return connection.ask(f"{READ_COMMITTED}; {statements}", values, until, *more)
                return connection.ask(f"{BEGIN_ON_PRIMARY}; {statements}", values, until, *more)[1:]
            except TimeoutError as error:
                raise StoreError(self.failed(error)) from None
            except UnicodeEncodeError as error:
                raise StoreRefused(
                    "a text has a character that the connection's encoding "
                    f"{connection.info.encoding} lacks"
                ) from error
            except psycopg.Error as error:
                is_read_only = error.sqlstate in READ_ONLY
                if not (connection.closed or is_read_only):
                    refused = isinstance(error, LASTING)
                    raise (StoreRefused if refused else StoreError)(str(error)) from error
                why = self.failed(NO_PRIMARY if is_read_only else error)
                if once or connection is not kept:
                    raise StoreError(why) from error

    def finish(self, query: Query, until: float) -> list[Row] | None:
        """Return the rows of a sent query, or None if the caller should retry with ``ask``.

        ``ask`` then reconnects, or explains the error. A query that has timed out is not worth
        retrying, so this method raises ``StoreError`` for it.
        """
        if (results := query.results(until)) is not None:
            return results[0]
        if query.error is None:
            raise StoreError(self.failed(TimeoutError("no answer in time")))
        if isinstance(query.error, TIMED_OUT):
            raise StoreError(str(query.error)) from query.error
        if self.connection and self.connection.pgconn.transaction_status != IDLE:
            self.close()
        return None

    def _connect(self, until: float) -> Connection:
        if self.url.has_service:  # libpq reads its file for each connection
            try:
                self.url = conninfo_of(self.url.text)
            except BadArgument as error:
                raise StoreRefused(str(error)) from None
            self.hosts, self.index = self.url.hosts, 0
        return super()._connect(until)

    def _log_in(self, address: str, until: float) -> Connection:
        params = self.url.params[self.index]
        if address and not is_socket_path(address):  # libpq has no TLS on a Unix socket
            params = {**params, "hostaddr": address}  # "host" stays, for TLS and passwords
            params = without_denied_certificate(params)
        try:
            connection = Connection.to(params, until)
            if self._prefers_utf8 and connection.could_switch_to_utf8:
                connection.close()
                connection = Connection.to(params | {"client_encoding": "utf8"}, until)
            connection.check_primary(until)
        except psycopg.Error as error:
            is_refused = isinstance(error, libpq.ConnectionRefusal)
            why = NO_PRIMARY if error.sqlstate in READ_ONLY else str(error)
            raise (StoreRefused if is_refused else StoreError)(why) from None
        return connection

    def notices(self, until: float) -> list[str]:
        """Do what ``Connection.notices`` does. Raises ``StoreError`` if the connection is lost."""
        if self.connection is None:
            raise StoreError("there is no connection that listens")
        try:
            return self.connection.notices(until)
        except psycopg.Error as error:
            raise StoreError(self.failed(error)) from None

    def failed(self, why: object) -> str:
        # libpq may have taken pieces of the password for other parameters. Otherwise a message has
        # no password, and hiding one that equals the user's name would reveal it.
        text, url = super().failed(why), self.url
        is_misread = "password" not in url.params[self.index] or url.text.count("@") > 1
        return without(text, url.text) if is_misread else text
