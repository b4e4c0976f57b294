"""Unix sockets that carry whole packets between programs of one user. Only Linux has them.

The kernel takes a packet entirely or not at all, so an interrupted sender never leaves half of one
behind. The names are abstract, which means that there is no file to clean up, and that a program in
another network namespace cannot reach them. No operation waits, and a forked child closes its
copies of all sockets.
"""

import ctypes
import os
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from struct import Struct
from typing import Any

from otpy._system.forks import register_at_fork
from otpy._system.sockets import NO_SIGPIPE
from otpy._system.thread_locks import RLock

# Relies on internals of CPython: ctypes can load the C library, for ``send`` and ``recv``. If that
# changes, busy connections silently stay on ZeroMQ. Check with
# tests/distribution/test_direct_links.py.

ARE_SUPPORTED = sys.platform == "linux"
CREDENTIALS = Struct("iII")  # the layout of ``SO_PEERCRED``: the peer's pid, uid and gid
PACKET_OVERHEAD = 32  # bytes of the send buffer that the kernel does not let a packet use

_OPEN: set[socket.socket] = set()
# A fork waits for this lock, so that the child inherits no socket that is missing from ``_OPEN``.
_CHANGING = RLock()


def _opened(
    make: Callable[[], socket.socket], prepare: Callable[[socket.socket], None]
) -> socket.socket:
    # Fail early if the C library cannot be loaded, as in a static build of Python, because the
    # socket would be unusable.
    libc()
    with _CHANGING:
        sock = make()
        _OPEN.add(sock)
    try:
        sock.setblocking(False)
        prepare(sock)
    except OSError:
        close(sock)
        raise
    return sock


def _new() -> socket.socket:
    return socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)


def _check_user(sock: socket.socket) -> None:
    found = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
    if CREDENTIALS.unpack(found)[1] != os.geteuid():
        raise PermissionError("the other end of the socket belongs to another user")


def listen(name: str) -> socket.socket:
    """Return a socket that listens under a name. Raises ``OSError``."""

    def prepare(sock: socket.socket) -> None:
        sock.bind(f"\0otpy-{name}")
        sock.listen()

    return _opened(_new, prepare)


def connect(name: str, greeting: bytes) -> socket.socket:
    """Connect to a listener of this user, and send a first packet. Raises ``OSError``."""

    def prepare(sock: socket.socket) -> None:
        sock.connect(f"\0otpy-{name}")
        _check_user(sock)
        sock.send(greeting, NO_SIGPIPE)

    return _opened(_new, prepare)


def accept(listener: socket.socket, max_packet: int) -> socket.socket:
    """Accept a connection that can send packets of up to ``max_packet`` bytes.

    Raises ``PermissionError`` if it comes from another user, and otherwise ``OSError``.
    """

    def prepare(sock: socket.socket) -> None:
        _check_user(sock)
        # Linux doubles the requested buffer size, which leaves room for ``PACKET_OVERHEAD``.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, max_packet)
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) < max_packet + PACKET_OVERHEAD:
            raise OSError("the kernel's limit net.core.wmem_max is too low")

    return _opened(lambda: listener.accept()[0], prepare)


def close(sock: socket.socket) -> None:
    with _CHANGING, suppress(OSError):  # other code may have closed the descriptor
        _OPEN.discard(sock)
        sock.close()


@cache
def libc() -> Any:
    """Return the C library, loaded so that ``send`` and ``recv`` do not release the GIL.

    Python's socket methods release the GIL. If another thread is computing, getting it back takes a
    whole switch interval. Pass only bytes, buffers and small ints: ``argtypes`` is not set, because
    it would slow down every call.
    """
    return ctypes.PyDLL(None, use_errno=True)


def _forked() -> None:
    for sock in list(_OPEN):
        close(sock)
    _CHANGING.release()


register_at_fork(
    before=_CHANGING.acquire, after_in_parent=_CHANGING.release, after_in_child=_forked
)
