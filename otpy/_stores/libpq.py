"""Connects to one PostgreSQL server within a deadline, and learns the code of a refusal.

psycopg's own function waits for at least two seconds. And libpq gives it only the text of a failed
connection, in the server's language. The SQLSTATE is part of that text if libpq is set to be
verbose. psycopg does not wrap the function for this, so it is called through ``ctypes``.
"""

import ctypes
import functools
import re
import selectors
import socket
import sys
from collections.abc import Callable

import psycopg
from psycopg import pq
from psycopg.conninfo import make_conninfo
from psycopg.pq.misc import find_libpq_full_path

from otpy._stores.conninfo import Params
from otpy._stores.dialer import wait
from otpy._stores.owner import own_socket
from otpy._system import clocks
from otpy._system.libraries import linked_library

# Relies on internals of psycopg: ``find_libpq_full_path``, libpq's ``PQsetErrorVerbosity`` through
# ctypes, and the form of verbose messages. If these change, the import fails, or a refusal counts
# as an outage. Check with tests/election/test_postgres.py.

# Seconds after which libpq must read even if its socket shows no input. A proxy may send larger TLS
# records than PostgreSQL does, and libpq may leave the end of such a record in OpenSSL's buffer.
# The limit also serves Windows, where Ctrl-C does not interrupt a poll.
LONGEST_POLL = 0.1
DEFAULT_VERBOSITY, VERBOSE = 1, 2
CODE = re.compile(r":  ([0-9A-Z]{5}): ")  # the SQLSTATE, after the severity in a verbose message
# The error's location in the server's source code.
SOURCE_LINE = re.compile(r"\n[^\n]*\.c:\d+(?=\n|$)")
# The beginnings of SQLSTATEs: authorization, no such database, no right, two kinds of bad option.
REFUSALS = ("28", "3D000", "42501", "22023", "42704")
# PgBouncer has this one code for everything, and never translates its messages.
PROTOCOL_VIOLATION = "08P01"
POOLER_REFUSAL = re.compile(r"authentication failed|no such (user|database)")


class ConnectionRefusal(psycopg.OperationalError):
    """A connection has failed for a reason that does not pass, such as a wrong password."""


def connect(params: Params, until: float) -> pq.abc.PGconn:
    """Return a connection. Raises ``TimeoutError`` and ``psycopg.OperationalError``."""
    connection = pq.PGconn.connect_start(make_conninfo(**params).encode())
    try:
        if connection.status == pq.ConnStatus.BAD and _has_bad_option(params):
            raise ConnectionRefusal(_message(connection))
        _set_verbosity(connection, VERBOSE)
        state = pq.PollingStatus.WRITING
        while state != pq.PollingStatus.OK:
            if connection.status == pq.ConnStatus.BAD:
                raise _failure(connection)
            reading = state == pq.PollingStatus.READING
            event = selectors.EVENT_READ if reading else selectors.EVENT_WRITE
            with socket.socket(fileno=socket.dup(connection.socket)) as guard:
                own_socket(guard)  # libpq may switch to a new socket at each step
                left = until - clocks.monotonic()
                if reading and connection.ssl_in_use and left > LONGEST_POLL:
                    wait(guard.fileno(), event, LONGEST_POLL)
                elif not wait(guard.fileno(), event, left):
                    raise TimeoutError("no answer in time")
            state = pq.PollingStatus(connection.connect_poll())
    except BaseException:
        connection.finish()
        raise
    _set_verbosity(connection, DEFAULT_VERBOSITY)
    connection.nonblocking = 1  # as psycopg expects it
    return connection


def _has_bad_option(params: Params) -> bool:
    """Return whether libpq has given up at once because of an option, not of the network."""
    limited: Params = {**params, "connect_timeout": 2}
    return pq.PGconn.ping(make_conninfo(**limited).encode()) == pq.Ping.NO_ATTEMPT


def _failure(connection: pq.abc.PGconn) -> psycopg.OperationalError:
    message = _message(connection)
    codes = CODE.findall(message)  # one for each attempt: with TLS and without
    is_refused = (
        connection.needs_password
        or any(code.startswith(REFUSALS) for code in codes)
        or (PROTOCOL_VIOLATION in codes and POOLER_REFUSAL.search(message))
    )
    text = SOURCE_LINE.sub("", CODE.sub(": ", message))
    return ConnectionRefusal(text) if is_refused else psycopg.OperationalError(text)


def _message(connection: pq.abc.PGconn) -> str:
    return connection.error_message.decode(errors="replace").strip()


def _set_verbosity(connection: pq.abc.PGconn, verbosity: int) -> None:
    function, pointer = _verbosity_function(), connection.pgconn_ptr
    if function is not None and pointer is not None:
        function(ctypes.c_void_p(pointer), verbosity)


@functools.cache
def _verbosity_function() -> Callable[..., object] | None:
    """Return ``PQsetErrorVerbosity`` of the libpq that psycopg uses.

    Where the system does not find it, a refusal counts as a failure that may pass.
    """
    extension = sys.modules.get(f"psycopg_{pq.__impl__}.pq")
    file = extension.__file__ if extension else None
    try:
        library = ctypes.CDLL(linked_library(file, "libpq") if file else find_libpq_full_path())
        function: Callable[..., object] = library.PQsetErrorVerbosity
    except OSError, AttributeError:
        return None
    return function
