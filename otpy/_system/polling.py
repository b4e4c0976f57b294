"""Waiting for sockets, and ending such a wait from another thread."""

import os
import select
import socket
import sys
from collections.abc import Callable
from functools import partial
from typing import Protocol

from otpy._system.thread_locks import RLock

READABLE: int = getattr(select, "POLLIN", 1)
WRITABLE: int = getattr(select, "POLLOUT", 4)
ONE = (1).to_bytes(8, sys.byteorder)  # the number that a write adds to an eventfd


class Poll(Protocol):
    """The part of ``select.poll`` that otpy uses."""

    def register(self, fd: int, events: int, /) -> None: ...
    def unregister(self, fd: int, /) -> None: ...
    def poll(self, milliseconds: float, /) -> list[tuple[int, int]]: ...


class Select:
    """A ``Poll`` for Windows, which takes up to 512 sockets."""

    def __init__(self) -> None:
        self._wanted: dict[int, int] = {}

    def register(self, fd: int, events: int, /) -> None:
        self._wanted[fd] = events

    def unregister(self, fd: int, /) -> None:
        del self._wanted[fd]

    def poll(self, milliseconds: float, /) -> list[tuple[int, int]]:
        wanted = self._wanted.copy()
        readers = [fd for fd, events in wanted.items() if events & READABLE]
        writers = [fd for fd, events in wanted.items() if events & WRITABLE]
        try:
            # A connection that fails is reported in the third list.
            readable, writable, failed = select.select(
                readers, writers, writers, milliseconds / 1000
            )
        except OSError:
            # One socket has been closed. ``poll`` reports that as an event of the socket.
            return [(fd, events) for fd, events in wanted.items() if _is_ready_or_closed(fd)]
        return [(fd, wanted[fd]) for fd in {*readable, *writable, *failed}]


def _is_ready_or_closed(fd: int) -> bool:
    try:
        return any(select.select([fd], [], [], 0))
    except OSError:
        return True


def new_poll() -> Poll:
    """Return an empty set of sockets to wait for.

    It is no epoll: a forked child would share that, and could remove the sockets of its parent.
    """
    return select.poll() if hasattr(select, "poll") else Select()


def becomes_readable(file: int | socket.socket, seconds: float | None) -> bool:
    """Wait until a descriptor is readable; return False after ``seconds``. Not for Windows."""
    poll = select.poll()  # ``select.select`` fails from 1,024 open files on
    poll.register(file, READABLE)
    return bool(poll.poll(None if seconds is None else 1000 * seconds))


class Waker:
    """A descriptor that becomes readable when ``wakeup`` is called: an eventfd, or a socket."""

    _write: Callable[[bytes], int]
    _read: Callable[[int], bytes]
    _closers: list[Callable[[], None]]  # empty once it is closed

    def __init__(self) -> None:
        if sys.platform == "linux" and hasattr(os, "eventfd"):
            self.fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
            self._write = partial(os.write, self.fd)
            self._read = partial(os.read, self.fd)
            self._closers = [partial(os.close, self.fd)]
        else:
            reader, writer = socket.socketpair()
            reader.setblocking(False)
            writer.setblocking(False)
            if sys.platform == "win32":  # where the pair is a TCP connection
                writer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.fd = reader.fileno()
            self._write = writer.send
            self._read = reader.recv
            self._closers = [writer.close, reader.close]
        # Prevents a write after the close, because the OS soon reuses the descriptor's number.
        self._closing = RLock()  # reentrant, because a signal handler may wake it, too

    def wakeup(self) -> None:
        """Make the descriptor readable, from any thread."""
        with self._closing:
            try:
                if self._closers:
                    self._write(ONE)
            except OSError:
                pass  # it is full, and so readable anyway

    def quiet(self) -> None:
        """Make the descriptor unreadable until the next wakeup."""
        try:
            if self._closers:
                self._read(4096)
        except BlockingIOError:
            pass  # an earlier call has read everything

    def close(self) -> None:
        """Close the descriptor. A second call does nothing."""
        with self._closing:
            closers, self._closers = self._closers, []
            for close in closers:
                close()
