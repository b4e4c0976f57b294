"""The child's end of a socket, which a signal handler may interrupt and use at any instant.

A handler may raise, or send and receive frames itself. So all progress is kept in the wire, where
the next call finds it, and never only in a local variable. Three rules make that safe:

- Python runs a handler when a function begins, when a loop repeats, and when a function in C
  returns. Lines with none of these are *atomic*, and a comment marks those that must stay so.
- ``results.extend(map(call, ...))`` makes a system call and stores its result in one step.
- Python repeats a blocking call after a handler, which may have done that call's work. So the
  socket blocks only during a wait for data, and each use leaves it non-blocking. That ends the wait
  which the use has interrupted.
"""

import os
import select
import socket
from array import array
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from otpy._runtime.signal_handlers import own
from otpy._system.sockets import NO_SIGPIPE
from otpy.peer._wire import (
    FD_ROOM_BYTES,
    NOTHING,
    READ_BYTES,
    Chunk,
    Frame,
    Packed,
    RawFrame,
    Reader,
    Shared,
    Wire,
    encoded,
    frame_of,
    plain_frame,
)

# Relies on internals of CPython: the instructions at which it runs signal handlers. If these
# change, a handler may corrupt a frame. Check with tests/peer/test_signal_handlers.py.


class _Piece(msgspec.Struct):
    data: Any
    files: Sequence[Shared]
    sent: list[int]  # the result of that call, once it has been made


class _Disturbed(Exception):
    """Other code has used the wire since this read began."""


class ReentrantWire(Wire):
    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        sock.setblocking(False)
        self.arrived: dict[int, RawFrame] = {}  # whole frames, by a serial number
        self.is_disturbed = False  # while this is True, ``collect`` does not wait
        self._outbox = deque[_Piece]()
        self._chunks: list[Chunk] = []  # what has been read of the next frames
        self._frames = 0
        self._may_block = False

    def send(self, head: Sequence[Any], value: Packed = NOTHING, fds: Sequence[int] = ()) -> None:
        self.post(head, value, fds)
        while not self.flush():
            self._poll(select.POLLOUT)

    def post(self, head: Sequence[Any], value: Packed = NOTHING, fds: Sequence[int] = ()) -> None:
        data, parts, files = encoded(head, value, len(fds))
        if fds:  # an interrupted caller closes its own before the frame has left
            files = [*(Shared(os.dup(fd), 0) for fd in fds), *files]
        pieces = [_Piece(data, files, [])]
        if parts:
            pieces += [_Piece(part, (), []) for part in parts]
        self._outbox += pieces

    def flush(self) -> bool:
        """Send as much as the socket takes; return whether that was all. Raises ``OSError``."""
        outbox = self._outbox
        if self._may_block:  # this call interrupts a wait
            self.sock.setblocking(False)
        while True:
            if not outbox:  # atomic with the line that reads the piece
                return True
            piece = outbox[0]
            if not self._write(piece):
                return False
            rest = None
            if piece.sent[0] < len(piece.data):
                rest = _Piece(memoryview(piece.data)[piece.sent[0] :], (), [])
            if outbox and outbox[0] is piece:  # atomic with its block
                if rest is None:
                    del outbox[0]
                else:
                    outbox[0] = rest

    def _write(self, piece: _Piece) -> bool:
        """Make the system call of a piece exactly once; return False if the socket is full."""
        if piece.files:
            fds = array("i", [file.fd for file in piece.files])
            rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, fds)]
            call = map(self.sock.sendmsg, [[piece.data]], [rights], [NO_SIGPIPE])
        else:
            call = map(self.sock.send, (piece.data,), (NO_SIGPIPE,))
        try:
            if not piece.sent:  # atomic with its block
                piece.sent.extend(call)
        except BlockingIOError:
            return False
        return True

    def await_room(self) -> None:
        """Wait until ``flush`` may go on. This reads too, in case the other end is also sending."""
        if self._poll(select.POLLOUT | select.POLLIN) & select.POLLIN:
            self._read(READ_BYTES, 0)

    def receive(self) -> Frame:
        """Wait for the next frame, while other threads may send."""
        while not self.arrived:
            self._collect(self._read_when_ready)
        return frame_of(self.arrived.popitem()[1])

    def collect(self) -> None:
        """Wait until a frame is added to ``arrived``, or other code has used the wire.

        Raises ``EOFError`` when the other end has closed.
        """
        number = self._frames
        chunks = self._chunks
        if not chunks and not self._reader.buffer:
            self._read_blocking(READ_BYTES, 0)
            if not chunks or self._frames != number:  # atomic with the line that reads the chunk
                return
            frame = plain_frame(chunks[0][0])  # the usual case, which needs no ``Reader``
            if frame is not None and self._frames == number:  # atomic with its block
                self._frames += 1
                self.arrived[number] = frame
                del chunks[0]
                return
        self._collect(self._read_blocking)

    def _collect(self, read: Callable[[int, int], None]) -> None:
        """Parse a frame without consuming its chunks, and then replace them in one step."""
        number = self._frames
        chunks = self._chunks
        used = 0

        def next_chunk(size: int, flags: int) -> Chunk:
            nonlocal used
            if len(chunks) == used:
                read(size, flags)
            if len(chunks) <= used or self._frames != number:  # atomic from here on
                raise _Disturbed
            used += 1
            return chunks[used - 1]

        reader = Reader(self._reader.buffer, self._reader.fds)
        try:
            frame = reader.frame(next_chunk)
        except _Disturbed:
            return
        consumed = slice(used)
        if self._frames == number:  # atomic with its block
            self._frames += 1
            self._reader = reader
            self.arrived[number] = frame
            del chunks[consumed]

    def _read_when_ready(self, size: int, flags: int) -> None:
        self._poll(select.POLLIN)
        self._read(size, flags)

    def _read_blocking(self, size: int, flags: int) -> None:
        try:
            self._may_block = True  # atomic with the next line
            self.sock.setblocking(True)
            if not self.is_disturbed:
                self._read(size, flags)
        finally:
            self.sock.setblocking(False)
            self._may_block = False

    def _read(self, size: int, flags: int) -> None:
        try:
            self._chunks.extend(map(self.sock.recvmsg, (size,), (FD_ROOM_BYTES,), (flags,)))
        except BlockingIOError:
            pass  # a handler has used the wire
        except own(ConnectionResetError):  # the other process ended without reading all frames
            self._chunks.append((b"", [], 0, None))
