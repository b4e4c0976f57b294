"""The encoding of signals and frames; ``codec.py`` encodes the values in them.

A frame holds signals, and runs of messages from one process to another, in order. A large signal
is sent by itself, followed by the long bytes objects in its payload.
"""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from otpy.distribution.codec import (
    MIN_SEPARATE_BYTES,
    PLAIN,
    SIMPLE,
    Packing,
    Unreadable,
    array_head,
    decoding,
    open_payload,
    refusal,
    write,
)
from otpy.distribution.fragments import join
from otpy.runtime._current import ends_caller
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.signals import (
    CallSignal,
    CastSignal,
    DownSignal,
    ExitSignal,
    Message,
    ReplySignal,
    Signal,
    SpawnedSignal,
    SpawnSignal,
)
from otpy.terms.values import type_of

STREAM = 20  # above the tags of terms/signals.py, below 128
# The payload field of signals that have one. msgspec encodes all other fields itself.
PAYLOAD: dict[type[Signal], str] = {
    Message: "body",
    CallSignal: "request",
    CastSignal: "request",
    ReplySignal: "value",
    ExitSignal: "reason",
    DownSignal: "reason",
    SpawnedSignal: "reason",
    SpawnSignal: "args",
}
LENGTHY = (str, bytes)
# The last field of these is a ``traceparent``. Without one the field is not sent.
TRACED: tuple[type[Signal], ...] = (CallSignal, CastSignal, SpawnSignal)


def _heads(missing: int) -> dict[type[Signal], msgspec.Raw]:
    """The first bytes of each signal with a payload, if so many of its last fields are missing."""
    return {
        kind: msgspec.Raw(
            array_head(1 + len(kind.__struct_fields__) - missing)
            + write(kind.__struct_config__.tag)
        )
        for kind in PAYLOAD
    }


_HEADS, _UNTRACED = _heads(0), _heads(1)
_HEAD, _MANY = bytes((0x95, STREAM)), b"\xdd"  # an array of five, its tag; an array of many


class Stream(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=STREAM):
    """A run of messages or casts from one process to another, created by ``Outbox``."""

    sender: Pid
    dest: Pid | At
    cast: bool
    bodies: list[Any]

    def signals(self) -> "list[Signal]":
        """The messages or casts as single signals, their payloads still packed."""
        make = CastSignal if self.cast else Message
        return [make(self.sender, self.dest, body) for body in self.bodies]


_decode_one = msgspec.msgpack.Decoder(Signal | Stream).decode
_decode_frame = msgspec.msgpack.Decoder(list[Signal | Stream]).decode


def encode_signal(signal: Signal) -> bytes:
    """The bytes of a signal. Raises ``NotSendable``."""
    return _encode_signal(signal, False, None)[0]


def encode_signal_apart(signal: Signal, outward: Callable[[Any], Any] | None = None) -> list[bytes]:
    """The bytes of a signal, followed by the long bytes objects in its payload.

    ``outward`` changes the node name of pids and references in the payload. Raises ``NotSendable``.
    """
    return _encode_signal(signal, True, outward)


def _encode_signal(
    signal: Signal, apart: bool, outward: Callable[[Any], Any] | None
) -> list[bytes]:
    kind = type(signal)
    name = PAYLOAD.get(kind)
    untraced = kind in TRACED and signal.trace is None  # type: ignore[union-attr]  # see above
    try:
        if name is None:
            return [write(signal)]
        payload = getattr(signal, name)
        plain = type_of(payload)
        if (
            plain in SIMPLE
            and outward is None
            and not (plain in LENGTHY and len(payload) >= MIN_SEPARATE_BYTES)
        ):
            try:
                data = write(signal)
                return [bytes((data[0] - 1,)) + data[1:-1] if untraced else data]
            except OverflowError:
                pass  # an int of more than 64 bits: packed below
        out = Packing(apart)
        out.outward = outward
        items = out.items
        items.append((_UNTRACED if untraced else _HEADS)[kind])
        for field in kind.__struct_fields__[:-1] if untraced else kind.__struct_fields__:
            if field == name:
                out.put(payload)
            else:
                items.append(getattr(signal, field))
        return out.buffers()
    except BaseException as error:
        if ends_caller(error):
            raise
        raise refusal("message" if name is None else what_of(name), error) from None


def encode_small(signal: CallSignal | ReplySignal) -> bytes | None:
    """The bytes of a call or an answer with a plain, short payload; None for any other."""
    call = type(signal) is CallSignal
    payload: Any = getattr(signal, "request" if call else "value")
    if type(payload) in LENGTHY:
        if len(payload) >= MIN_SEPARATE_BYTES:
            return None
    elif type(payload) not in PLAIN:
        return None
    try:
        data = write(signal)
    except (OverflowError, UnicodeEncodeError):
        return None  # an int of more than 64 bits, or text that cannot be sent
    if call and signal.trace is None:  # type: ignore[union-attr]  # see above
        return bytes((data[0] - 1,)) + data[1:-1]
    return data


def what_of(name: str) -> str:
    """The word for a payload field in errors."""
    return "message" if name in ("body", "request") else name


def run_head(sender: Pid, dest: Pid | At, cast: bool) -> bytes:
    """The bytes of a ``Stream`` before its bodies. Raises ``NotSendable``."""
    try:
        return b"".join((_HEAD, write(sender), write(dest), b"\xc3" if cast else b"\xc2", _MANY))
    except BaseException as error:
        if ends_caller(error):
            raise
        raise refusal("destination", error) from None


def encode_run(head: bytes, bodies: Sequence[bytes]) -> bytes:
    """The bytes of a ``Stream`` from its head and encoded bodies."""
    return join([head, len(bodies).to_bytes(4, "big"), *bodies])


def open_signal(signal: Signal) -> Signal:
    """Unpack the payload of a signal from ``read_frame``."""
    name = PAYLOAD.get(type(signal))
    if name is not None:
        packed = getattr(signal, name)
        if type(packed) not in PLAIN:
            msgspec.structs.force_setattr(signal, name, open_payload(packed))
    return signal


def carries_unreadable(signal: Signal) -> bool:
    """Return whether the signal's payload could not be read."""
    name = PAYLOAD.get(type(signal))
    return name is not None and type(getattr(signal, name)) is Unreadable


def frame(parts: list[bytes]) -> bytes:
    """The MessagePack array of some encoded signals."""
    return b"\xdd" + len(parts).to_bytes(4, "big") + b"".join(parts)


def read_frame(data: bytes | memoryview) -> list[Signal | Stream]:
    """The signals and runs of a frame, in order, payloads still packed. Raises ``DecodeError``."""
    held: list[Signal | Stream] = decoding(_decode_frame, data)
    return held


def read_large(data: bytes) -> Signal | Stream:
    """The signal, or the run of one message, that came in pieces. Raises ``DecodeError``."""
    held: Signal | Stream = decoding(_decode_one, data)
    return held


def unframe(data: bytes) -> list[Signal]:
    """The signals of one frame, in order. Raises ``DecodeError``."""
    signals: list[Signal] = []
    for held in read_frame(data):
        signals.extend(held.signals() if isinstance(held, Stream) else (held,))
    return [open_signal(signal) for signal in signals]


__all__ = [
    "Stream",
    "carries_unreadable",
    "encode_run",
    "encode_signal",
    "encode_signal_apart",
    "encode_small",
    "frame",
    "open_signal",
    "read_frame",
    "read_large",
    "run_head",
    "unframe",
]
