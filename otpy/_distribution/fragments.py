"""Large messages in pieces: cutting and reassembling them.

A large message is a list of buffers. The first holds the encoded signal. The others are the long
``bytes`` objects and arrays in it, to which the signal refers by number, so that they are neither
copied nor encoded. Each piece belongs to one buffer. The first piece has the sizes of all buffers.
"""

import struct
from collections.abc import Iterator, Sequence

import msgspec

from otpy.terms.errors import OtpyError

_HEAD = struct.Struct(">cIH")  # "F", number of the message, count of the sizes that follow
_LATER = 0  # count of sizes in a piece that is not the first
PIECE_BYTES = 64 * 1024  # bytes: a longer message is sent in pieces
MAX_MESSAGE = 1 << 30  # bytes
MIN_FREE_MEMORY = 33 << 20  # bytes that must stay free, because other threads need memory, too
KEPT_ENDING = 2048  # last bytes kept of a message that does not fit into memory
JOINED_AT_ONCE = 1 << 20  # bytes that are joined in one step


class FragmentError(OtpyError, ValueError):
    """Raised for a piece that belongs to no message or does not fit into it."""


def pieces(number: int, buffers: Sequence[bytes | memoryview]) -> Iterator[bytes]:
    """The frames that carry a message, in order. A buffer may be replaced by a copy meanwhile."""
    sizes = [*map(len, buffers)]
    head = _HEAD.pack(b"F", number, len(sizes)) + struct.pack(f">{len(sizes)}Q", *sizes)
    later = _HEAD.pack(b"F", number, _LATER)
    for index, size in enumerate(sizes):
        for start in range(0, size, PIECE_BYTES):
            yield head + memoryview(buffers[index])[start : start + PIECE_BYTES]
            head = later


def count(buffers: Sequence[bytes | memoryview]) -> int:
    return sum(-(-len(buffer) // PIECE_BYTES) for buffer in buffers)


class Growing:
    """A ``bytes`` object of a known size that is filled piece by piece.

    Joining a hundred megabytes at the end would stop the interpreter for 50 ms. CPython allows
    code that creates a bytes object to fill it before other code sees it.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        self.filled = 0
        from otpy._distribution import raw_bytes  # ctypes takes 4 ms to import

        self._bytes = raw_bytes.unfilled(size)
        self._memory = raw_bytes.writable(self._bytes)

    def add(self, piece: memoryview | bytes) -> None:
        count = len(piece)
        if count > self.size - self.filled:
            raise FragmentError(f"{count} bytes; only {self.size - self.filled} are missing")
        self._memory[self.filled : self.filled + count] = piece
        self.filled += count

    @property
    def full(self) -> bool:
        return self.filled == self.size

    def get(self) -> bytes:
        assert self.full
        return self._bytes


def join[Chunk: bytes | memoryview](chunks: list[Chunk]) -> bytes:
    """Join the chunks and empty the list.

    A long result is copied in steps, so that other threads run in between.
    """
    size = sum(map(len, chunks))
    if size < JOINED_AT_ONCE:
        whole = b"".join(chunks)
        chunks.clear()
        return whole
    growing = Growing(size)
    chunks.reverse()
    while chunks:
        chunk = memoryview(chunks.pop())
        for start in range(0, len(chunk), JOINED_AT_ONCE):
            growing.add(chunk[start : start + JOINED_AT_ONCE])
    return growing.get()


def copied(memory: memoryview) -> bytes:
    """Return a copy of a buffer. A long one is copied in steps."""
    return join([memory])


class Passing:
    """Replaces ``Growing`` if memory is short, and keeps only the first and the last bytes."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.filled = 0
        self.first = self.last = b""

    def add(self, piece: memoryview) -> None:
        if len(piece) > self.size - self.filled:
            raise FragmentError(f"{len(piece)} bytes; only {self.size - self.filled} are missing")
        self.first = self.first or piece.tobytes()
        self.last = (self.last + piece[-KEPT_ENDING:].tobytes())[-KEPT_ENDING:]
        self.filled += len(piece)

    @property
    def full(self) -> bool:
        return self.filled == self.size


class Whole(msgspec.Struct):
    """A message that has arrived completely.

    ``last`` is empty, unless there was not enough memory for the message. Then ``last`` holds the
    last bytes of its signal, and the only buffer holds the first ones.
    """

    buffers: list[bytes]
    size: int
    last: bytes = b""


class Assembly:
    """The messages of one peer that have arrived in part."""

    def __init__(self) -> None:
        self.growing: dict[int, list[Growing] | list[Passing]] = {}

    def add(self, frame: memoryview) -> Whole | None:
        """Add a piece. Return the message if that was its last one. Raises ``FragmentError``."""
        try:
            _, number, count = _HEAD.unpack_from(frame)
            start = _HEAD.size + 8 * count
            sizes: tuple[int, ...] = struct.unpack_from(f">{count}Q", frame, _HEAD.size)
        except struct.error:
            raise FragmentError(f"a piece of {len(frame)} bytes is too short") from None
        if count:
            self._begin(number, sizes)
        buffers = self.growing.get(number)
        if buffers is None:
            raise FragmentError(f"a piece of message {number}, which has not begun")
        next(buffer for buffer in buffers if not buffer.full).add(frame[start:])
        if not buffers[-1].full:
            return None
        del self.growing[number]
        size = sum(buffer.size for buffer in buffers)
        signal = buffers[0]
        if isinstance(signal, Passing):
            return Whole([signal.first], size, signal.last)
        return Whole([buffer.get() for buffer in buffers if isinstance(buffer, Growing)], size)

    def _begin(self, number: int, sizes: tuple[int, ...]) -> None:
        if number in self.growing:
            raise FragmentError(f"message {number} begins twice")
        if not all(sizes) or sum(sizes) > MAX_MESSAGE:
            raise FragmentError(f"a message of {sum(sizes)} bytes; at most {MAX_MESSAGE}")
        try:
            self.growing[number] = [Growing(size) for size in sizes]
            Growing(MIN_FREE_MEMORY)
        except MemoryError:
            self.growing[number] = [Passing(size) for size in sizes]
