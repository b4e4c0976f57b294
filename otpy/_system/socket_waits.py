"""Waking the threads that wait in a socket.

On Linux ``shutdown`` does that. On macOS it does so only for a connection, and on Windows never.
These functions call no method of a subclass, so that no user code runs.
"""

import errno
import os
import socket
import sys
from contextlib import suppress

from otpy._system.sockets import lingers


def interrupt(sock: socket.socket, *, is_in_loop: bool = False) -> None:
    """Shut any socket down, so that the threads that wait in it wake and a listener frees its port.

    If a shutdown cannot do that, the socket is closed. With ``is_in_loop`` its descriptor stays
    valid, because an event loop may watch it. On Windows the port then stays bound.
    """
    with suppress(OSError):  # it is closed already
        if _ends_by_shutdown(sock):
            return
        if not is_in_loop:
            socket.socket.close(sock)
            socket.SocketType.close(sock)  # even if a file of ``makefile`` is open
        elif sys.platform != "win32":
            with socket.socket() as unbound:
                unbound.setblocking(False)
                os.dup2(unbound.fileno(), socket.socket.fileno(sock), inheritable=False)


def _ends_by_shutdown(sock: socket.socket) -> bool:
    """Shut a socket down; return False if it must be closed as well."""
    try:
        socket.socket.shutdown(sock, socket.SHUT_RDWR)
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise
        if _may_listen(sock):
            return False
    if sys.platform == "win32":
        return lingers(sock)  # then closing would block
    return sys.platform == "linux" or _option(sock, socket.SO_TYPE) != socket.SOCK_DGRAM


def _may_listen(sock: socket.socket) -> bool:
    try:
        return bool(_option(sock, socket.SO_ACCEPTCONN))
    except OSError:
        return True  # macOS does not tell


def _option(sock: socket.socket, name: int) -> int:
    return socket.socket.getsockopt(sock, socket.SOL_SOCKET, name)
