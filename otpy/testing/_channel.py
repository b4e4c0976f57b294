"""Frames over a socket between two OS processes, with answers matched to questions by number.

There is no reader thread. A thread that waits for an answer reads, also for other waiting threads.
"""

import itertools
import socket
import threading
from typing import Any

from otpy._distribution.codec import decode, encode
from otpy._system import clocks
from otpy._system.polling import becomes_readable

HEAD_BYTES = 4  # bytes, the length of what follows
READ_BYTES = 1 << 16  # bytes that are read at once
SEND_TIMEOUT = 10.0  # seconds that the other side may take to make room


class Channel:
    """An end of the socket. Any thread may send, but only one at a time may receive."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.sock.settimeout(SEND_TIMEOUT)
        self._buffer = bytearray()
        self._sending = threading.Lock()

    def send(self, *fields: Any) -> None:
        """Send a frame. Raises ``OSError`` if the other end reads no more, and ``NotSendable``."""
        data = encode(fields)
        with self._sending:
            self.sock.sendall(len(data).to_bytes(HEAD_BYTES, "big") + data)

    def receive(self, timeout: float | None = None) -> Any:
        """Return the fields of the next frame, or None after ``timeout`` seconds.

        Raises ``EOFError`` when no frame can come any more.
        """
        until = None if timeout is None else clocks.monotonic() + timeout
        while (frame := self._whole()) is None:
            left = None if until is None else max(0.0, until - clocks.monotonic())
            if not becomes_readable(self.sock, left):
                return None
            try:
                data = self.sock.recv(READ_BYTES)
            except ConnectionResetError:
                data = b""  # the other process ended without reading all frames
            if not data:
                raise EOFError("the other process has ended")
            self._buffer += data
        return decode(frame)

    def _whole(self) -> bytes | None:
        end = HEAD_BYTES + int.from_bytes(self._buffer[:HEAD_BYTES], "big")
        if len(self._buffer) < end:
            return None
        frame = bytes(self._buffer[HEAD_BYTES:end])
        del self._buffer[:end]
        return frame


class RequestClient(Channel):
    """The end of a channel that asks. Frames: ``(number, *question)``, ``(number, *answer)``."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        self._changed = threading.Condition()
        self._numbers = itertools.count(1)
        self._wanted: dict[int, Any] = {}  # an answer, or None as long as there is none
        self._reading = False
        self.ended = False  # whether no answer can come any more

    def ask(self, *question: Any) -> int:
        """Send a question and return its number. Raises ``OSError`` and ``NotSendable``."""
        with self._changed:
            number = next(self._numbers)
            self._wanted[number] = None
        try:
            self.send(number, *question)
        except BaseException:
            self.forget(number)
            raise
        return number

    def forget(self, number: int) -> None:
        """Ignore the answer to a question, should it still come."""
        with self._changed:
            self._wanted.pop(number, None)

    def answer(self, number: int, timeout: float | None) -> Any:
        """Return the fields of an answer, or None if it takes longer than ``timeout`` seconds.

        An answer can be taken once. Raises ``EOFError`` when it cannot come any more.
        """
        until = None if timeout is None else clocks.monotonic() + timeout
        while True:
            left = None if until is None else until - clocks.monotonic()
            with self._changed:
                if self._wanted.get(number) is not None:
                    return self._wanted.pop(number)
                if self.ended:
                    raise EOFError("the other process has ended")
                if left is not None and left <= 0:
                    return None
                if self._reading:
                    self._changed.wait(left)
                    continue
                self._reading = True
            self._read(left)

    def _read(self, timeout: float | None) -> None:
        frame, ended = None, False
        try:
            frame = self.receive(timeout)
        except EOFError, OSError:
            ended = True
        finally:
            with self._changed:
                self._reading, self.ended = False, self.ended or ended
                if frame is not None and frame[0] in self._wanted:
                    self._wanted[frame[0]] = frame[1:]
                self._changed.notify_all()
