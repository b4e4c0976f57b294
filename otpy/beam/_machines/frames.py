"""The frames of Erlang's distribution as bytes.

A frame is a control message and, behind some of them, a message. How it begins depends on whether
the other node knows fragments, see ``fragments.py``.

Most control messages differ from an earlier one by a reference at their end, or not at all, for
example those of the calls between two processes. So the parts that stay the same are remembered.
The requests of such calls differ by the same reference and by what follows it.
"""

from typing import Any, Final

from otpy.beam._machines.etf import BadTerm, Codec, ImproperList, Output, remember
from otpy.beam._machines.fragments import FRAGMENT_BYTES, HEADER, SIZE, spans
from otpy.beam._machines.link import (
    ALIAS,
    ALIAS_SEND,
    CALL,
    DEMONITOR,
    MONITOR,
    REG_SEND,
    SEND,
    Answer,
    Frame,
)
from otpy.terms.errors import NotSendable
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import is_tuple

VERSION: Final = b"\x83"  # before each term of a frame, if the other node knows no fragments
PASS_THROUGH: Final = b"p" + VERSION  # begins such a frame
NO_SIZE: Final = bytes(SIZE.size)
LARGEST_FRAME = 1 << 30  # bytes of a frame that can be sent
LONGEST_REMEMBERED = 1_024  # bytes of a control message that is remembered
MAX_TRIED_LENGTHS = 4  # lengths of control messages that are tried
# The terms of ``{'$gen_call', {pid, [alias | ref]}, request}`` before its parts that change, and of
# ``{[alias | ref], value}``.
CALL_START: Final = b"h\3w\x09$gen_callh\2"
TAG_START: Final = b"l\0\0\0\1w\5alias"
ANSWER_START: Final = b"h\2" + TAG_START
_ALIKE: Final = ((SEND,), (REG_SEND,), (MONITOR,), (DEMONITOR,), (ALIAS_SEND,))


class Frames:
    """Packs and unpacks the frames of one connection, on any thread."""

    def __init__(self, codec: Codec, fragments: bool = True, largest: int = LARGEST_FRAME) -> None:
        self.release = 0  # the OTP release of the other node, once it is known
        self._codec = codec
        self._fragments = fragments  # true if the other node knows them
        self._largest = largest  # bytes of a frame that can be sent
        self._start = HEADER if fragments else PASS_THROUGH
        self._message = codec.term_at if fragments else codec.decode_at
        self._ends: tuple[int, ...] = ()  # where control messages have ended
        self._whole: dict[bytes, Any] = {}  # control messages, by their terms
        self._heads: dict[bytes, tuple[Any, ...]] = {}  # those with a reference behind them
        self._tail = 0  # bytes of the latest such reference
        self._last: tuple[bytes, Any] = b"", None  # that reference, as a term and as a value
        self._callers: dict[bytes, Pid] = {}  # by the beginning of their requests
        self._packed: dict[Any, bytes] = {}  # what was sent: control messages, or their beginnings

    def pack(self, frames: list[Frame]) -> bytes | bytearray:
        """Return the bytes of frames. Raises ``NotSendable``."""
        out = Output()
        out.release = self.release
        for control, *message in frames:
            place = len(out)
            out += NO_SIZE
            out += self._start
            out += self._control_term(control)
            if message:
                if not self._fragments:
                    out += VERSION
                body = message[0]
                if type(body) is Answer:
                    out += ANSWER_START
                    out += self._codec.identifier(body.ref)
                    body = body.value
                self._codec.append(out, body)
            size = len(out) - place - len(NO_SIZE)
            if size > self._largest:
                raise NotSendable("message", f"{size} bytes; at most {self._largest} can be sent")
            SIZE.pack_into(out, place, size)
        # A copy of a long frame would take too long.
        return bytes(out) if len(out) <= FRAGMENT_BYTES else out

    def passed_through(self, frames: bytes | bytearray) -> bytes:
        """Return packed frames as they are for a node that knows no fragments."""
        frames, parts = bytes(frames), list[bytes]()
        for start, end in spans(frames):
            frame = frames[start:end]
            if frame.startswith(HEADER):
                _, place = self._codec.term_at(frame, len(HEADER))
                message = VERSION + frame[place:] if place < len(frame) else b""
                frame = PASS_THROUGH + frame[len(HEADER) : place] + message
            parts += (SIZE.pack(len(frame)), frame)
        return b"".join(parts)

    def _control_term(self, control: tuple[Any, ...]) -> bytes:
        """Return the term of a control message, without the byte of the version."""
        if control[:1] not in _ALIKE:
            return self._codec.encode(control, release=self.release)[1:]
        last = control[-1]
        same: Any = control[:-1] if type(last) is Ref else control
        term = self._packed.get(same)
        if term is None:
            term = self._codec.encode(control)[1:]
            if same is not control:
                term = term.removesuffix(self._codec.identifier(last))
            remember(self._packed, same, term)
        return term if same is control else term + self._codec.identifier(last)

    def unpack(self, data: bytes) -> tuple[Any, Any]:
        """Return the control message and the message of a frame, or an error in place of one."""
        body = None
        try:
            if not data.startswith(self._start):
                raise BadTerm(f"a frame that begins with {data[:3]!r}")
            control, end = self._control(data)
        except BadTerm as error:
            return error, None
        try:
            if end < len(data):
                body = self._body(data, end)
        except BadTerm as error:
            body = error
        return control, body

    def _control(self, data: bytes) -> tuple[Any, int]:
        """Return the control message of a frame, and the place where it ends.

        A term is self-delimiting. So bytes that formed a whole term before do so again,
        whatever follows them.
        """
        start = len(self._start)
        for end in self._ends:
            control = self._whole.get(data[start:end])
            if control is not None:
                return control, end
        place = len(data) - self._tail
        head = self._heads.get(data[start:place])
        if head is not None:
            term, ref = self._last
            if data[place:] == term:
                return (*head, ref), len(data)
            ref, end = self._codec.term_at(data, place)
            self._last = data[place:end], ref
            return (*head, ref), end
        control, end = self._codec.term_at(data, start)
        if end > LONGEST_REMEMBERED or not is_tuple(control) or control[:1] not in _ALIKE:
            return control, end
        last: Any = control[-1]
        if type(last) is not Ref:
            remember(self._whole, data[start:end], control)
            if end not in self._ends:
                self._ends = (end, *self._ends)[:MAX_TRIED_LENGTHS]
        elif end == len(data) and data.endswith(self._codec.identifier(last)):
            self._tail = len(self._codec.identifier(last))
            remember(self._heads, data[start : end - self._tail], control[:-1])
        return control, end

    def _body(self, data: bytes, start: int) -> Any:
        term, ref = self._last
        place = data.find(term, start, start + LONGEST_REMEMBERED) if term else -1
        if place < 0:
            return self._message(data, start)[0]
        opening = data[start:place]
        caller = self._callers.get(opening)
        if caller is not None:
            request, _ = self._codec.term_at(data, place + len(term))
            return CALL, (caller, ImproperList((ALIAS,), ref)), request
        body = self._message(data, start)[0]
        match body:
            case (_, (Pid() as caller, _), _) if opening == (
                CALL_START + self._codec.identifier(caller) + TAG_START
            ):
                remember(self._callers, opening, caller)
            case _:
                pass
        return body
