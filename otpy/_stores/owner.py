"""Decides who owns a connection to a store, and where the state of the store's servers is kept.

Usually the current process owns the connection, and its node keeps that state. The table of a
cluster's nodes is needed before the node exists and after the node's last process has ended, so the
code for that table uses ``without_node``.
"""

import socket
from collections.abc import Callable, Generator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from otpy._runtime import resources
from otpy._runtime._current import current, why_no_threads

_STATE: ContextVar[dict[Any, Any] | None] = ContextVar("otpy_store_state", default=None)


@contextmanager
def without_node(state: dict[Any, Any]) -> Generator[None]:
    """Let a block use connections that no process owns. The caller must close them.

    ``state`` holds the shared objects that the node would otherwise keep.
    """
    token = _STATE.set(state)
    try:
        yield
    finally:
        _STATE.reset(token)


def shared_state[T](kind: type[T]) -> T:
    """Return the object of this class that the owner's connections share."""
    if (state := _STATE.get()) is not None:
        found: T = state.setdefault(kind, kind())
        return found
    return kind() if why_no_threads() else current().node.own(kind)


def own_socket(guard: socket.socket, close: Callable[[], None] | None = None) -> None:
    """Have a connection closed when the process that owns it ends."""
    if _STATE.get() is None:
        resources.own(guard, close)
