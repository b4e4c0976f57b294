"""Long frames of Erlang's distribution in fragments, so that short ones pass them.

| bytes of a fragment | content                                                   |
|---------------------|-----------------------------------------------------------|
| 2                   | ``FIRST``, or ``LATER``                                   |
| 8                   | the number of the frame                                   |
| 8                   | the number of the fragment: how many remain, with this one |
| 1                   | only in the first: 0, for no table of atoms               |
| others              | the next part of the frame, without its ``HEADER``        |

The control message must be in the first fragment. So only frames with a message are cut, because
their control messages are short.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from struct import Struct
from typing import Final

from otpy.beam._machines.link import ALIAS_SEND, REG_SEND, SEND

HEADER: Final = b"\x83D\0"  # begins a frame that is not cut, without a table of atoms
FIRST: Final = b"\x83E"
LATER: Final = b"\x83F"
PIECES: Final = (FIRST, LATER)
FRAGMENT_BYTES = 64 * 1024  # bytes of a frame in one fragment
MAX_PAUSES = 4  # intervals in a row without a fragment, after which a frame is given up
UNFINISHED_FRAMES = 4  # all unfinished frames together may be as long as this many largest frames
LEAST_UNFINISHED = 16 << 20  # bytes that they may have in any case, because many senders take turns
OVERHEAD = 256  # bytes for which a fragment counts besides its contents
_PLACE = Struct(">QQ")
SIZE: Final = Struct(">I")  # the length that precedes a frame
_CUT: Final = tuple(
    HEADER + bytes((104, arity, 97, tag))  # the beginning of the control message, a tuple
    for arity, tag in ((3, SEND), (4, REG_SEND), (3, ALIAS_SEND))
)


def spans(frames: bytes | bytearray) -> Iterator[tuple[int, int]]:
    """Yield where each frame begins and ends, without the length that stands before it."""
    end = 0
    while end < len(frames):
        start = end + SIZE.size
        end = start + int(SIZE.unpack_from(frames, end)[0])
        yield start, end


def cut(frames: bytes | bytearray, number: int) -> Iterator[bytes | bytearray]:
    """Yield frames, which have their lengths before them, in pieces that can be sent by turns."""
    for start, end in spans(frames):
        if end - start <= FRAGMENT_BYTES or not frames.startswith(_CUT, start):
            yield frames[start - SIZE.size : end]
        else:
            yield from _fragments(memoryview(frames)[start + len(HEADER) : end], number)


def _fragments(content: memoryview, number: int) -> Iterator[bytes]:
    count = -(-len(content) // FRAGMENT_BYTES)
    for index in range(count):
        place = _PLACE.pack(number, count - index)
        head = LATER + place if index else FIRST + place + b"\0"
        part = content[index * FRAGMENT_BYTES : (index + 1) * FRAGMENT_BYTES]
        yield b"".join((SIZE.pack(len(head) + len(part)), head, part))


@dataclass(slots=True)
class Partial:
    parts: list[bytes]
    size: int
    left: int  # fragments to come
    pauses: int = 0  # intervals since the last one

    @property
    def memory(self) -> int:
        return self.size + OVERHEAD * len(self.parts)

    @property
    def beginning(self) -> bytes:
        """The beginning of the frame, with its control message."""
        return b"".join(self.parts[:2])


class Assembly:
    def __init__(self, most: int) -> None:
        self._most = most  # bytes of a frame
        self.room = max(UNFINISHED_FRAMES * most, LEAST_UNFINISHED)  # bytes of all frames
        self._memory = 0
        self._partial: dict[int, Partial] = {}  # the one with the latest fragment is the last

    def _remove(self, number: int) -> Partial | None:
        partial = self._partial.pop(number, None)
        if partial is not None:
            self._memory -= partial.memory
        return partial

    def make_room(self) -> list[bytes]:
        """Give up frames until the others fit into ``room``; return their beginnings.

        Those go first that have waited longest for a fragment.
        """
        given_up: list[bytes] = []
        while self._memory > self.room:
            number, partial = next(iter(self._partial.items()))
            self._remove(number)
            given_up.append(partial.beginning)
        return given_up

    def interval(self) -> list[bytes]:
        """Count an interval of time; return the beginnings of the frames that are given up now.

        A BEAM process that is killed while it sends a long message never completes it.
        """
        given_up: list[bytes] = []
        for number, partial in list(self._partial.items()):
            partial.pauses += 1
            if partial.pauses > MAX_PAUSES:
                self._remove(number)
                given_up.append(partial.beginning)
        return given_up

    def take(self, piece: bytes) -> tuple[bytes, bool]:
        """Take a fragment. Return the frame that it completes, or no bytes.

        If the frame is longer than allowed, return its beginning and True. Its other fragments are
        ignored, and so are those of a frame that its sender has given up. Raises ``ValueError``.
        """
        start = len(FIRST) + _PLACE.size
        if len(piece) <= start:
            raise ValueError("a fragment that is cut short")
        number, left = _PLACE.unpack_from(piece, len(FIRST))
        partial = self._remove(number)
        if piece.startswith(FIRST):
            if piece[start]:
                raise ValueError("a fragment with a table of atoms")
            partial = Partial([HEADER], len(HEADER), left)
            start += 1
        if partial is None or partial.left != left:
            return b"", False
        partial.pauses = 0
        partial.parts.append(piece[start:])
        partial.size += len(piece) - start
        partial.left -= 1
        if partial.size > self._most:
            return partial.beginning, True
        if not partial.left:
            return b"".join(partial.parts), False
        self._partial[number] = partial
        self._memory += partial.memory
        return b"", False
