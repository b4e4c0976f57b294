"""The warning about a block of psycopg that the fence's statement has turned into a savepoint.

``with connection.transaction():`` commits only if it has begun the transaction. psycopg announces
neither blocks nor commits. So when the fence begins a transaction, it wraps the ``transaction``
method of that one connection. If a block follows, it also wraps ``commit`` and ``rollback``.
"""

import weakref
from collections.abc import Callable
from functools import partial
from typing import Any

from otpy.election._fence.guard import IDLE
from otpy.election._reports import LOG
from otpy.runtime._current import running_task
from otpy.runtime._ending.origins import current_origin
from otpy.runtime._mistakes import warn_once
from otpy.runtime.process_state import Process
from otpy.runtime.reports import code_of
from otpy.terms.reasons import is_shutdown
from otpy.terms.values import type_of

ENDINGS = ("commit", "rollback")
METHODS = ("transaction", *ENDINGS)
CHECK_INTERVAL = 0.1  # seconds between two checks of whether the callback has returned
WARNING = (
    "{} has called election.fence(connection) before `with connection.transaction():`, so that "
    "block was only a savepoint, and its writes have not been committed. Call election.fence "
    "inside the block"
)


def watch_for_block(connection: Any) -> None:
    """Watch the transaction that the fence has just begun on a plain connection."""
    origin = current_origin()
    if origin is None or not hasattr(type_of(connection), "transaction"):
        return  # the code is isolated, or the connection is a proxy or one of psycopg2
    _unwrap(connection)
    if not any(name in vars(connection) for name in METHODS):  # the user's replacements must stay
        connection.transaction = _Wrapper(_Watch(connection, origin.proc).begin_block)


class _Wrapper(partial[Any]):
    """A method of a connection that is being watched."""


def _unwrap(connection: Any) -> None:
    for name in METHODS:
        if isinstance(getattr(connection, name), _Wrapper):
            delattr(connection, name)


class _Watch:
    """Watches one transaction until it is committed or rolled back, or its code has returned."""

    def __init__(self, connection: Any, proc: Process) -> None:
        # The references are weak, because a connection that the user drops must release its locks,
        # and a connection in a pool must not keep a process that has ended.
        self._connection: Any = weakref.ref(connection)
        self._proc = weakref.ref(proc)
        self._has_ended = False

    def begin_block(self, *args: Any, **named: Any) -> Any:
        """Call ``transaction``, and await a commit if the block will be only a savepoint."""
        connection, proc, origin = self._connection(), self._proc(), current_origin()
        _unwrap(connection)
        is_same_process = origin is not None and origin.proc is proc
        if proc is not None and is_same_process and _is_uncommitted(connection):
            for name in ENDINGS:
                setattr(connection, name, _Wrapper(self._end, name))
            self._check(proc, _is_running(proc), code_of(proc))
        return connection.transaction(*args, **named)

    def _end(self, name: str) -> Any:
        self._has_ended = True
        connection = self._connection()
        _unwrap(connection)
        return getattr(connection, name)()

    def _check(self, proc: Process, is_running: Callable[[], bool], code: str) -> None:
        if self._has_ended or not (proc.alive or is_shutdown(proc.reason)):
            return  # a crash has a report of its own
        connection = self._connection()
        if connection is not None and proc.alive and is_running():
            proc.node.timers.call_later(
                CHECK_INTERVAL, partial(self._check, proc, is_running, code)
            )
        elif connection is None or _is_uncommitted(connection):
            warn_once(proc.node, "uncommitted_block", WARNING.format(code), LOG, subject=code)


def _is_running(proc: Process) -> Callable[[], bool]:
    """Return a function that says whether the calling callback or task is still running."""
    task = running_task()
    if task is not None and task is not getattr(proc, "task", None):
        return lambda: not task.done()  # it may outlive the callback that has created it
    handled = proc.handled
    return lambda: proc.server is None or (proc.is_busy and proc.handled == handled)


def _is_uncommitted(connection: Any) -> bool:
    """Return False if the transaction has ended, or the user has got a connection error."""
    return not connection.broken and connection.info.transaction_status != IDLE
