"""The encoding of signals and frames; ``codec`` encodes the values in them.

A frame holds signals, and runs of messages from one process to another, in order. A large signal
is sent by itself, followed by the long bytes objects in its payload.
"""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from otpy._distribution.codec import SIMPLE, decoding, open_payload, refusal
from otpy._distribution.codec.format import (
    MIN_SEPARATE_BYTES,
    PLAIN,
    Buffer,
    Form,
    array_head,
    write,
)
from otpy._distribution.codec.packing import Packing
from otpy._distribution.fragments import join
from otpy._runtime._current import ends_caller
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


class Place(msgspec.Struct, frozen=True):
    """Where the payload stands in the array of a kind of signal, which begins with ``tag``."""

    tag: Any
    index: int
    traced: bool
    reason: bool


_PLACES = {
    kind: Place(
        kind.__struct_config__.tag,
        1 + kind.__struct_fields__.index(name),
        kind in TRACED,
        name == "reason",
    )
    for kind, name in PAYLOAD.items()
}
_HEADS = [msgspec.Raw(array_head(count)) for count in range(16)]
_values_of = msgspec.structs.astuple
_HEAD, _MANY = bytes((0x95, STREAM)), b"\xdd"  # an array of five, its tag; an array of many


class Stream(msgspec.Struct, frozen=True, array_like=True, tag=STREAM):
    """A run of messages or casts from one process to another, created by ``Outbox``."""

    sender: Pid
    dest: Pid | At
    cast: bool
    bodies: list[Any]


_decode_one = msgspec.msgpack.Decoder(Signal | Stream).decode
_decode_frame = msgspec.msgpack.Decoder(list[Signal | Stream]).decode


def encode_signal_apart(
    signal: Signal, outward: Callable[[Any], Any] | None = None
) -> list[Buffer]:
    """The bytes of a signal, followed by the long buffers in its payload.

    ``outward`` changes the node name of pids and references in the payload. Raises ``NotSendable``.
    """
    kind = type(signal)
    place = _PLACES.get(kind)
    try:
        if place is None:
            return [write(signal)]
        fields = [place.tag, *_values_of(signal)]
        if place.traced and fields[-1] is None:
            del fields[-1]
        payload = fields[place.index]
        plain = type_of(payload)
        if (
            plain in SIMPLE
            and outward is None
            and not (plain in LENGTHY and len(payload) >= MIN_SEPARATE_BYTES)
        ):
            try:
                return [write(fields)]
            except OverflowError:
                pass  # an int of more than 64 bits: packed below
        out = Packing(Form.MESSAGE, apart=True)
        if outward is not None:
            out.outward = outward
        if place.reason or (kind is ReplySignal and not fields[place.index - 1]):
            out.reason = True
        items = out.items
        items.append(_HEADS[len(fields)])
        items += fields[: place.index]
        out.put(payload)
        items += fields[place.index + 1 :]
        return [out.get()] if out.parts is None else [out.get(), *out.parts]
    except BaseException as error:
        if ends_caller(error):
            raise
        field = PAYLOAD.get(kind, "body")
        raise refusal("message" if field in ("body", "request") else field, error) from None


def run_head(sender: Pid, dest: Pid | At, cast: bool) -> bytes:
    """The bytes of a ``Stream`` before its bodies. Raises ``NotSendable``."""
    try:
        return b"".join((_HEAD, write(sender), write(dest), b"\xc3" if cast else b"\xc2", _MANY))
    except BaseException as error:
        if ends_caller(error):
            raise
        raise refusal("destination", error) from None


def encode_run(head: bytes, bodies: Sequence[bytes]) -> bytes:
    return join([head, len(bodies).to_bytes(4, "big"), *bodies])


def open_signal(signal: Signal, shared: bool = False) -> Signal:
    """Unpack the payload of a signal from ``read_frame``; ``shared`` is as in ``open_payload``."""
    name = PAYLOAD.get(type(signal))
    if name is not None:
        packed = getattr(signal, name)
        if type(packed) not in PLAIN:
            msgspec.structs.force_setattr(signal, name, open_payload(packed, shared))
    return signal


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
