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

from otpy.machines.beam_link import ALIAS_SEND, REG_SEND, SEND

HEADER: Final = b"\x83D\0"  # begins a frame that is not cut, without a table of atoms
FIRST: Final = b"\x83E"
LATER: Final = b"\x83F"
PIECES: Final = (FIRST, LATER)
FRAGMENT_BYTES = 64 * 1024  # bytes of a frame in one fragment
MAX_PAUSES = 4  # intervals in a row without a fragment, after which a frame is given up
_PLACE = Struct(">QQ")
_SIZE = Struct(">I")
_CUT: Final = tuple(
    HEADER + bytes((104, arity, 97, tag))  # the beginning of the control message, a tuple
    for arity, tag in ((3, SEND), (4, REG_SEND), (3, ALIAS_SEND))
)


def cut(frames: bytes | bytearray, number: int) -> Iterator[bytes | bytearray]:
    """Yield frames, which have their lengths before them, in pieces that can be sent by turns."""
    at = 0
    while at < len(frames):
        start = at + _SIZE.size
        end = start + int(_SIZE.unpack_from(frames, at)[0])
        if end - start <= FRAGMENT_BYTES or not frames.startswith(_CUT, start):
            yield frames[at:end]
        else:
            yield from _fragments(memoryview(frames)[start + len(HEADER) : end], number)
        at = end


def _fragments(content: memoryview, number: int) -> Iterator[bytes]:
    count = -(-len(content) // FRAGMENT_BYTES)
    for index in range(count):
        place = _PLACE.pack(number, count - index)
        head = LATER + place if index else FIRST + place + b"\0"
        part = content[index * FRAGMENT_BYTES : (index + 1) * FRAGMENT_BYTES]
        yield b"".join((_SIZE.pack(len(head) + len(part)), head, part))


@dataclass(slots=True)
class Partial:
    """A frame of which some fragments have arrived."""

    parts: list[bytes]
    size: int
    left: int  # fragments to come
    pauses: int = 0  # intervals since the last one


class Assembly:
    """The frames that arrive in fragments on one connection."""

    def __init__(self, most: int) -> None:
        self._most = most  # bytes of a frame
        self._partial: dict[int, Partial] = {}

    def interval(self) -> list[bytes]:
        """Count an interval of time; return the beginnings of the frames that are given up now.

        A BEAM process that is killed while it sends a long message never completes it.
        """
        given_up: list[bytes] = []
        for number, partial in list(self._partial.items()):
            partial.pauses += 1
            if partial.pauses > MAX_PAUSES:
                del self._partial[number]
                given_up.append(b"".join(partial.parts[:2]))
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
        if piece.startswith(FIRST):
            if piece[start]:
                raise ValueError("a fragment with a table of atoms")
            partial = self._partial[number] = Partial([HEADER], len(HEADER), left)
            start += 1
        else:
            found = self._partial.get(number)
            if found is None:
                return b"", False
            partial = found
        if partial.left != left:
            del self._partial[number]
            return b"", False
        partial.pauses = 0
        partial.parts.append(piece[start:])
        partial.size += len(piece) - start
        partial.left -= 1
        if partial.size > self._most:
            del self._partial[number]
            return b"".join(partial.parts[:2]), True
        if partial.left:
            return b"", False
        del self._partial[number]
        return b"".join(partial.parts), False
