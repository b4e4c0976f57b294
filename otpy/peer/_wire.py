"""Frames between two OS processes of one machine, over a socket that nobody else can reach.

A frame has a head of plain values, and may have a packed value and file descriptors. A large array
travels in shared memory: a file without a name, whose descriptor is sent. The kernel frees it when
the last process has closed it, so nothing is left after ``kill -9`` of either side.
"""

import mmap
import os
import socket
import sys
from array import array
from collections.abc import Sequence
from functools import partial
from typing import Any, cast

import msgspec

from otpy._system.shared_memory import unnamed_file
from otpy._system.sockets import NO_SIGPIPE
from otpy.distribution.codec import PLAIN, SIMPLE, Form, decoding, encode_apart, write
from otpy.distribution.codec.format import read
from otpy.peer._pickling import Find, Pickle, dump, imported, loaded, or_else, unpacked
from otpy.terms.errors import NotSendable
from otpy.terms.texts import is_heavy, shown
from otpy.terms.values import type_of

HEAD_BYTES = 4  # bytes that give the length of a frame
READ_BYTES = 1 << 16  # bytes that are read at once
MIN_SHARED_BYTES = 2 << 20  # bytes from which an array travels in shared memory
MAX_SHARED = 32  # arrays of one value that travel in shared memory, because each takes a descriptor
MAX_WRITE_BYTES = 1 << 30  # bytes of one write to a file
MAX_SHOWN = 2_000  # characters of the text that replaces a value
FD_ROOM_BYTES = 512  # bytes for the descriptors that one read may bring
_NUMBERS = frozenset((float, bool, type(None)))


def _is_scarce(fd: int) -> bool:
    """Return whether half of the allowed descriptors are in use, given the latest one.

    The kernel gives out the lowest free number. Arrays leave the upper half to sockets and files.
    """
    return 0 < os.sysconf("SC_OPEN_MAX") <= 2 * fd


class Shared:
    """The memory of an array, in a file without a name."""

    __slots__ = ("fd", "size")

    def __init__(self, fd: int, size: int) -> None:
        self.fd = fd
        self.size = size

    @classmethod
    def copy_of(cls, memory: memoryview) -> "Shared":
        """Copy memory into a new file. Raises ``OSError``."""
        made = cls(unnamed_file(), len(memory))
        if _is_scarce(made.fd):
            raise OSError("too many open files")
        done = 0
        while done < made.size:
            done += os.write(made.fd, memory[done : done + MAX_WRITE_BYTES])
        return made

    def mapped(self) -> memoryview:
        """Return the memory. A write changes only the writer's copy."""
        if sys.version_info >= (3, 13):
            memory = mmap.mmap(self.fd, self.size, access=mmap.ACCESS_COPY, trackfd=False)
        else:
            held = os.dup(self.fd)  # the mapping will hold this one for as long as the array lives
            os.close(held)
            memory = mmap.mmap(self.fd, self.size, access=mmap.ACCESS_COPY)
            if _is_scarce(held):
                with memory:
                    return memoryview(bytearray(memory))
        return memoryview(memory)

    def __del__(self, close: Any = os.close) -> None:  # ``os`` may be gone at the program's exit
        close(self.fd)


Part = bytes | bytearray | Shared  # an array has one of the last two


class Packed(msgspec.Struct, gc=False):
    """An encoded value with its long buffers. It shares no mutable memory with the original."""

    data: Pickle | bytes  # bytes are the codec's: scalars, or another node's request to a peer
    parts: Sequence[Part] = ()

    def open(self, find: Find = imported) -> Any:
        """Return the value, once. It may import modules. Raises ``DecodeError``."""
        data, parts = self.data, map(_memory, self.parts)
        if isinstance(data, Pickle):
            return decoding(partial(data.load, find), parts)
        value = decoding(read, data)
        return value if type_of(value) in PLAIN else decoding(partial(unpacked, value), parts)


def _memory(part: Part) -> Any:
    if isinstance(part, Shared):
        return part.mapped()
    return part if isinstance(part, bytes) else memoryview(part)


def pack(value: Any, what: str = "message") -> Packed:
    """Encode a value. Raises ``NotSendable``, which calls the value ``what``."""
    kind = type_of(value)
    if kind in _NUMBERS or (kind is int and value.bit_length() < 64):
        return Packed(write(value))
    if kind in SIMPLE or (kind is tuple and SIMPLE.issuperset(map(type_of, value))):
        try:  # the codec is faster for these, and does not copy long bytes
            first, *parts = map(bytes, encode_apart(value, Form.MESSAGE))
            return Packed(first, parts)
        except NotSendable:
            pass  # a str that is not valid Unicode
    data, buffers = dump(value, what)
    return Packed(data, [_copied(part, number) for number, part in enumerate(buffers)])


def _copied(part: memoryview, number: int) -> Part:
    if len(part) >= MIN_SHARED_BYTES and number < MAX_SHARED:
        try:
            return Shared.copy_of(part)
        except OSError:
            pass  # descriptors are scarce: the socket takes it, in more time
    return bytearray(part)


class Text(msgspec.Struct, frozen=True):
    """Stands for a value that cannot be sent, in a report or an exit reason."""

    text: str

    def __repr__(self) -> str:
        return self.text


def or_text(value: Any, max_bytes: int | None = None) -> Any:
    """Return what arrives as the value if that can be sent and read, else as its ``Text``.

    With ``max_bytes`` it is for a report: a larger value is not copied, because that could exceed
    ``max_memory``, and the reader imports nothing for it.
    """
    text = Text(shown(value, MAX_SHOWN).encode(errors="replace").decode())
    if max_bytes is None:
        return or_else(value, text, imported)
    return text if is_heavy(value) else or_else(value, text, loaded, max_bytes)


class Frame(msgspec.Struct, gc=False):
    """A frame that has arrived. The receiver must close ``fds``."""

    head: list[Any]
    value: Packed
    fds: Sequence[int] = ()


NOTHING = Packed(write(None))


class Wire:
    """An end of the socket. One thread at a time may send, and one may receive."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(True)  # whatever ``socket.setdefaulttimeout`` says
        self.sock = sock
        self.sending = False
        self._buffer = b""
        self._fds: list[int] = []

    def send(self, head: Sequence[Any], value: Packed = NOTHING, fds: Sequence[int] = ()) -> None:
        """Send a frame. Raises ``OSError`` if the other end has closed."""
        parts, body = value.parts, cast("Any", value.data)
        layout = [_layout(part) for part in parts] if parts else ()
        if type(body) is Pickle:  # a short one is in the frame, and a long one is the last part
            body = body.chunks
            if len(body) > 1:
                parts, layout, body = [*parts, *body], [*layout, ("bytes", sum(map(len, body)))], ()
        data = write((head, body, layout, len(fds)))
        data = len(data).to_bytes(HEAD_BYTES, "big") + data
        self.sending = True
        try:
            if parts:
                fds = [*fds, *(part.fd for part in parts if isinstance(part, Shared))]
            if fds:
                data = data[socket.send_fds(self.sock, [data], fds, NO_SIGPIPE) :]
            if data:
                self.sock.sendall(data, NO_SIGPIPE)
            for part in parts:
                if not isinstance(part, Shared):
                    self.sock.sendall(part, NO_SIGPIPE)
        finally:
            self.sending = False

    @property
    def has_data(self) -> bool:
        """True if a frame has begun to arrive, which ``poll`` would not show."""
        return bool(self._buffer)

    def receive(self) -> Frame:
        """Wait for the next frame.

        Raises ``EOFError`` when the other end has closed, and ``OSError`` if this process had no
        room for the frame's descriptors. The next frame can be read after that.
        """
        while len(self._buffer) < HEAD_BYTES:
            self._buffer += self._read(READ_BYTES)
        buffer = self._buffer
        end = HEAD_BYTES + int.from_bytes(buffer[:HEAD_BYTES], "big")
        if len(buffer) == end:
            data, self._buffer = buffer[HEAD_BYTES:], b""
        else:
            data = self._take(end)[HEAD_BYTES:]
        head, value, layout, count = read(data)
        if type(value) is not bytes:
            value = Pickle(*value)
        if not layout and not count:
            return Frame(head, Packed(value))
        sent = [None if kind == "shared" else self._take(size) for kind, size in layout]
        fds = self._take_fds(count + sent.count(None))
        shared = iter(fds[count:])
        parts: list[Any] = []
        for (kind, size), part in zip(layout, sent, strict=True):
            if part is None:
                parts.append(Shared(next(shared), size))
            else:
                parts.append(bytearray(part) if kind == "array" else part)
        if isinstance(value, Pickle) and not value.chunks:
            value = Pickle(parts.pop())
        return Frame(head, Packed(value, parts), fds[:count])

    def _read(self, size: int, flags: int = 0) -> bytes:
        try:
            data, attached, _, _ = self.sock.recvmsg(size, FD_ROOM_BYTES, flags)
        except ConnectionResetError:  # the other process ended without reading all frames
            raise EOFError from None
        for _, _, numbers in attached:
            for fd in array("i", numbers):
                os.set_inheritable(fd, False)
                self._fds.append(fd)
        if not data:
            raise EOFError
        return data

    def _take(self, size: int) -> bytes:
        pieces, self._buffer = [self._buffer[:size]], self._buffer[size:]
        missing = size - len(pieces[0])
        while missing:
            pieces.append(self._read(missing, socket.MSG_WAITALL))
            missing -= len(pieces[-1])
        return b"".join(pieces)

    def _take_fds(self, count: int) -> list[int]:
        fds, self._fds = self._fds[:count], self._fds[count:]
        if len(fds) < count:
            for fd in fds:
                os.close(fd)
            raise OSError("too many open files; raise the limit (ulimit -n)")
        return fds

    def shut_down(self, how: int = socket.SHUT_RDWR) -> None:
        """End the stream, also for a thread that waits for it and for copies in forked children."""
        try:
            self.sock.shutdown(how)
        except OSError:
            pass  # it is closed already

    def close(self) -> None:
        """Close this end."""
        self.sock.close()
        while self._fds:
            os.close(self._fds.pop())

    __del__ = close


def _layout(part: Part) -> tuple[str, int]:
    if isinstance(part, Shared):
        return "shared", part.size
    return "bytes" if isinstance(part, bytes) else "array", len(part)
