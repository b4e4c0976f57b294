"""A TCP proxy on loopback: the network between a node and its store, which can fail."""

import contextlib
import socket
import threading
from collections.abc import Callable

from otpy._runtime.arguments import check_seconds
from otpy._system.socket_waits import interrupt
from otpy.terms.values import Seconds

Address = tuple[str, int]
READ_BYTES = 1 << 16  # bytes that are forwarded at once
CONNECT_TIMEOUT = 5.0  # seconds for the connection to the server


class Proxy:
    """A proxy that listens on ``port`` of 127.0.0.1 and forwards each connection to ``target``.

    ``target`` is ``(host, port)``, or a function that returns this for each new connection. End the
    proxy with ``close``, or use it in a ``with``.
    """

    def __init__(self, target: Address | Callable[[], Address]) -> None:
        self._target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._changed = threading.Condition()
        self._delay = 0.0
        self._is_silent = self._is_cut = False
        self._sockets: set[socket.socket] = set()
        self._threads: list[threading.Thread] = []
        self._accepting = _started(self._accept)

    def slow(self, delay: Seconds) -> None:
        """Delay all data by ``delay`` seconds, in each direction."""
        delay = check_seconds("delay", delay)
        with self._changed:
            self._delay = delay

    def silence(self) -> None:
        """Hold back all data, and the end of a connection, until ``heal``. Nobody gets an error."""
        with self._changed:
            self._is_silent = True

    def cut(self) -> None:
        """End all connections, and each new one at once, until ``heal``."""
        with self._changed:
            self._is_cut = True
            for one in self._sockets:
                interrupt(one)
            self._changed.notify_all()

    def heal(self) -> None:
        """Undo ``slow``, ``silence`` and ``cut``. Data that was held back arrives now."""
        with self._changed:
            self._delay, self._is_silent, self._is_cut = 0.0, False, False
            self._changed.notify_all()

    def close(self) -> None:
        """End all connections and stop listening."""
        self.cut()
        interrupt(self._listener)
        self._accepting.join()
        self._listener.close()
        for thread in self._threads:
            thread.join()

    def __enter__(self) -> "Proxy":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _accept(self) -> None:
        while True:
            try:
                near, _ = self._listener.accept()
            except OSError:
                return  # the proxy is closed
            self._threads = [one for one in self._threads if one.is_alive()]
            self._threads.append(_started(self._serve, near))

    def _serve(self, near: socket.socket) -> None:
        """Forward one connection. If the server refuses it, the client's connection ends, too."""
        with near, contextlib.suppress(OSError):
            if not self._passes():
                return
            target = self._target() if callable(self._target) else self._target
            with socket.create_connection(target, CONNECT_TIMEOUT) as far:
                far.settimeout(None)
                with self._changed:
                    if self._is_cut:
                        return
                    self._sockets |= {near, far}
                back = _started(self._pump, far, near)
                self._pump(near, far)
                back.join()
                with self._changed:
                    self._sockets -= {near, far}

    def _pump(self, source: socket.socket, sink: socket.socket) -> None:
        try:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(READ_BYTES)) and self._passes():
                sink.sendall(data)
            if self._passes():
                sink.shutdown(socket.SHUT_WR)  # the other direction may go on
                return
        except OSError:
            self._passes()  # a silent network does not deliver a reset either
        interrupt(source)
        interrupt(sink)

    def _passes(self) -> bool:
        """Wait as long as the network holds data back; return False if it is cut."""
        with self._changed:
            if self._delay:
                self._changed.wait_for(lambda: self._is_cut or not self._delay, self._delay)
            self._changed.wait_for(lambda: self._is_cut or not self._is_silent)
            return not self._is_cut


def _started(function: Callable[..., None], *args: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=args, name="otpy-proxy", daemon=True)
    thread.start()
    return thread
