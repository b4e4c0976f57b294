"""Frames between two OS processes of one machine, over a socket that nobody else can reach.

A frame has a head of plain values, and may have a packed value and file descriptors. A large array
travels in shared memory: a file without a name, whose descriptor is sent. The kernel frees it when
the last process has closed it, so nothing is left after ``kill -9`` of either side.
"""

import mmap
import os
import select
import socket
from array import array
from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, cast

import msgspec

from otpy._distribution.codec import SIMPLE, DecodeError, decoding, encode_apart
from otpy._distribution.codec.format import PLAIN, read, write
from otpy._runtime.signal_handlers import own
from otpy._system.shared_memory import unnamed_file
from otpy._system.sockets import NO_SIGPIPE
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

    # A destructor in Python would swallow the exception of a signal handler that runs in it.
    __del__ = property(attrgetter("_close"))
    _close: Callable[[], object] = tuple  # does nothing, in case ``__init__`` is interrupted

    def __init__(self, fd: int, size: int) -> None:
        self._close = partial(os.close, fd)
        self.fd = fd
        self.size = size

    @classmethod
    def copy_of(cls, memory: memoryview) -> "Shared":
        made = cls(unnamed_file(), len(memory))
        if _is_scarce(made.fd):
            raise OSError("too many open files")
        done = 0
        while done < made.size:
            done += os.write(made.fd, memory[done : done + MAX_WRITE_BYTES])
        return made

    def mapped(self) -> memoryview:
        """Return the memory. A write changes only the writer's copy."""
        return memoryview(mmap.mmap(self.fd, self.size, access=mmap.ACCESS_COPY, trackfd=False))


Part = bytes | bytearray | Shared  # an array has one of the last two


class Packed(msgspec.Struct):
    """An encoded value with its long buffers. It shares no mutable memory with the original."""

    data: Pickle | bytes  # bytes are the codec's: scalars, or another node's request to a peer
    parts: Sequence[Part] = ()

    def open(self, find: Find = imported) -> Any:
        """Return the value, once. It may import modules. Raises ``DecodeError``."""
        data, parts = self.data, map(_memory, self.parts)
        try:
            if isinstance(data, Pickle):
                return decoding(partial(data.load, find), parts)
            value = decoding(read, data)
            return value if type_of(value) in PLAIN else decoding(partial(unpacked, value), parts)
        except own(DecodeError):  # the codec may have taken a handler's exception for bad data
            raise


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
            first, *parts = map(bytes, encode_apart(value))
            return Packed(first, parts)
        except own(NotSendable):
            pass  # pickle takes a str that is not valid Unicode
    data, buffers = dump(value, what)
    return Packed(data, [_copied(part, number) for number, part in enumerate(buffers)])


def _copied(part: memoryview, number: int) -> Part:
    if len(part) >= MIN_SHARED_BYTES and number < MAX_SHARED:
        try:
            return Shared.copy_of(part)
        except own(OSError):
            pass  # descriptors are scarce, so the array goes through the socket, which is slower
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


class Frame(msgspec.Struct):
    """A frame that has arrived. The receiver must close ``fds``."""

    head: list[Any]
    value: Packed
    fds: Sequence[int] = ()


NOTHING = Packed(write(None))
Chunk = tuple[bytes, list[tuple[int, int, bytes]], int, Any]  # the result of ``recvmsg``
NextChunk = Callable[[int, int], Chunk]  # gets the wanted size and the flags; may return more
# The head, the body, the kinds and sizes of the parts, the number of the sender's own descriptors,
# the parts that have come through the socket, and all descriptors.
RawFrame = tuple[list[Any], Any, list[Any], int, Sequence[bytes | None], Sequence[int]]


def encoded(
    head: Sequence[Any], value: Packed, fd_count: int
) -> tuple[bytes, Sequence[bytes | bytearray], Sequence[Shared]]:
    """Return the beginning of a frame, the parts that follow it, and those in shared memory."""
    parts, body = value.parts, cast("Any", value.data)
    layout = [_layout(part) for part in parts] if parts else ()
    if type(body) is Pickle:  # a short one is in the frame, and a long one is the last part
        body = body.chunks
        if len(body) > 1:
            parts, layout, body = [*parts, *body], [*layout, ("bytes", sum(map(len, body)))], ()
    data = write((head, body, layout, fd_count))
    data = len(data).to_bytes(HEAD_BYTES, "big") + data
    if not parts:
        return data, (), ()
    shared = [part for part in parts if isinstance(part, Shared)]
    return data, [part for part in parts if not isinstance(part, Shared)], shared


def plain_frame(data: bytes) -> RawFrame | None:
    """Return the frame if the data is exactly one, without parts and descriptors."""
    if len(data) != HEAD_BYTES + int.from_bytes(data[:HEAD_BYTES], "big"):
        return None
    head, body, layout, count = read(data[HEAD_BYTES:])
    return None if layout or count else (head, body, layout, count, (), ())


class Reader:
    """Cuts a stream into frames. It owns no descriptor, so a frame may be parsed twice."""

    __slots__ = ("buffer", "fds")

    def __init__(self, buffer: bytes = b"", fds: tuple[int, ...] = ()) -> None:
        self.buffer = buffer
        self.fds = fds

    def frame(self, next_chunk: NextChunk) -> RawFrame:
        """Return the next frame. Raises ``EOFError``."""
        while len(self.buffer) < HEAD_BYTES:
            self.buffer += self._data_of(next_chunk(READ_BYTES, 0))
        buffer = self.buffer
        end = HEAD_BYTES + int.from_bytes(buffer[:HEAD_BYTES], "big")
        if len(buffer) == end:
            data, self.buffer = buffer[HEAD_BYTES:], b""
        else:
            data = self._take(end, next_chunk)[HEAD_BYTES:]
        head, body, layout, count = read(data)
        if not layout and not count:
            return head, body, layout, count, (), ()
        sent = [None if kind == "shared" else self._take(size, next_chunk) for kind, size in layout]
        wanted = count + sent.count(None)
        fds, self.fds = self.fds[:wanted], self.fds[wanted:]
        return head, body, layout, count, sent, fds

    def _data_of(self, chunk: Chunk) -> bytes:
        data, attached, _, _ = chunk
        for _, _, numbers in attached:
            self.fds += tuple(array("i", numbers))
        if not data:
            raise EOFError
        return data

    def _take(self, size: int, next_chunk: NextChunk) -> bytes:
        pieces: list[bytes] = []
        while size:
            data = self.buffer or self._data_of(next_chunk(size, socket.MSG_WAITALL))
            pieces.append(data[:size])
            self.buffer = data[size:]
            size -= len(pieces[-1])
        return b"".join(pieces)


def frame_of(raw: RawFrame) -> Frame:
    """Return a frame that owns the descriptors. Raises ``OSError`` if some have not arrived."""
    head, body, layout, count, sent, fds = raw
    if type(body) is not bytes:
        body = Pickle(*body)
    if not layout and not count:
        return Frame(head, Packed(body))
    if len(fds) < count + sent.count(None):
        for fd in fds:
            os.close(fd)
        raise OSError("too many open files; raise the limit (ulimit -n)")
    for fd in fds:
        os.set_inheritable(fd, False)
    shared = iter(fds[count:])
    parts: list[Any] = []
    for (kind, size), part in zip(layout, sent, strict=True):
        if part is None:
            parts.append(Shared(next(shared), size))
        else:
            parts.append(bytearray(part) if kind == "array" else part)
    if isinstance(body, Pickle) and not body.chunks:
        body = Pickle(parts.pop())
    return Frame(head, Packed(body, parts), list(fds[:count]))


class Wire:
    """An end of the socket. One thread at a time may send, and one may receive."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self._reader = Reader()
        sock.setblocking(True)  # whatever ``socket.setdefaulttimeout`` says

    def send(self, head: Sequence[Any], value: Packed = NOTHING, fds: Sequence[int] = ()) -> None:
        """Send a frame. Raises ``OSError`` if the other end has closed."""
        data, parts, shared = encoded(head, value, len(fds))
        if shared:
            fds = [*fds, *(part.fd for part in shared)]
        if fds:
            data = data[socket.send_fds(self.sock, [data], fds, NO_SIGPIPE) :]
        if data:
            self.sock.sendall(data, NO_SIGPIPE)
        for part in parts:
            self.sock.sendall(part, NO_SIGPIPE)

    @property
    def has_data(self) -> bool:
        """True if a frame has begun to arrive, which ``poll`` would not show."""
        return bool(self._reader.buffer)

    def is_readable(self) -> bool:
        """Return whether this end is open, and a frame or the end of the stream is arriving."""
        return self.sock.fileno() >= 0 and (self.has_data or bool(self._poll(select.POLLIN, 0)))

    def _poll(self, events: int, milliseconds: int | None = None) -> int:
        """Wait for some of the events, and return those that have occurred."""
        poll = select.poll()
        poll.register(self.sock, events)
        ready = poll.poll(milliseconds)
        return ready[0][1] if ready else 0

    def receive(self) -> Frame:
        """Wait for the next frame.

        Raises ``EOFError`` when the other end has closed, and ``OSError`` if this process had no
        room for the frame's descriptors. The next frame can be read after that.
        """
        return frame_of(self._reader.frame(self._next_chunk))

    def _next_chunk(self, size: int, flags: int) -> Chunk:
        try:
            return self.sock.recvmsg(size, FD_ROOM_BYTES, flags)
        except ConnectionResetError:  # the other process ended without reading all frames
            raise EOFError from None

    def shut_down(self, how: int = socket.SHUT_RDWR) -> None:
        """End the stream, also for a thread that waits for it and for copies in forked children."""
        try:
            self.sock.shutdown(how)
        except OSError:
            pass  # it is closed already

    def close(self) -> None:
        self.sock.close()
        fds, self._reader.fds = self._reader.fds, ()
        for fd in fds:
            os.close(fd)

    __del__ = close


def _layout(part: Part) -> tuple[str, int]:
    if isinstance(part, Shared):
        return "shared", part.size
    return "bytes" if isinstance(part, bytes) else "array", len(part)
