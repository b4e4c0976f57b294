"""Sockets of protocols other than ZeroMQ's, served by the I/O thread of the mesh.

All functions that are called for a socket, and all jobs, run on that thread. So they need no locks
against each other.
"""

import socket
import threading
from collections.abc import Callable
from functools import partial

from otpy._distribution.zeromq import Wire
from otpy._runtime._current import ends_caller
from otpy._runtime.logger import logger
from otpy._system.polling import READABLE, WRITABLE

LOG = logger("otpy.beam")
STOP_TIMEOUT = 2.0  # seconds that a stop waits for the I/O thread
Job = Callable[[], None]


class PlainSockets:
    """The plain sockets beside those of a ``Wire``.

    All methods but ``soon`` and ``stop`` are called on the I/O thread.
    """

    def __init__(self, wire: Wire) -> None:
        self._wire = wire
        self._readable: dict[int, Job] = {}  # by the socket's descriptor
        self.soon, self.later = wire.soon, wire.later
        self.catch_up = wire.serving.catch_up

    def watch(self, sock: socket.socket, readable: Job) -> None:
        """Call ``readable`` whenever the socket has bytes to read, or has ended.

        A socket whose ``readable`` raises is watched no more.
        """
        self._readable[sock.fileno()] = readable
        self._wire.poll_for(sock.fileno(), READABLE, partial(self._run, sock, readable))

    def when_writable(self, sock: socket.socket, writable: Job) -> None:
        """Call ``writable`` once, as soon as the watched socket takes bytes again."""
        readable = self._readable.get(sock.fileno())
        if readable is None:
            return

        def either() -> None:
            self._wire.poll_for(sock.fileno(), READABLE, partial(self._run, sock, readable))
            self._run(sock, writable)
            if self._readable.get(sock.fileno()) is readable:
                self._run(sock, readable)  # the event does not tell which of the two it is

        self._wire.poll_for(sock.fileno(), READABLE | WRITABLE, either)

    def forget(self, sock: socket.socket) -> None:
        if self._readable.pop(sock.fileno(), None) is not None:
            self._wire.poll_no_more(sock.fileno())

    def stop(self, last: Job) -> None:
        done = threading.Event()

        def end() -> None:
            try:
                last()
            finally:
                done.set()

        self.soon(end)
        if not self._wire.serving.is_here():
            done.wait(STOP_TIMEOUT)

    def _run(self, sock: socket.socket, job: Job) -> None:
        if sock.fileno() not in self._readable:
            return  # an earlier job of this turn has closed the socket
        try:
            job()
        except BaseException as error:  # a fault in one connection must not end the others
            if ends_caller(error):
                raise
            LOG.exception("a socket could not be served")
            self.forget(sock)  # otherwise it would fail without an end
