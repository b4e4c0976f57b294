"""Reading the payload of a large message in steps, so that the node does other work in between.

msgspec decodes a message in one call, during which no other thread runs: up to a second for ten
million small values. A message that arrived in pieces is therefore read here, by a generator that
yields after every ``VALUES_PER_STEP`` values. It is no slower, because it creates the values
directly, without the packed lists that ``codec`` unpacks.

Only the payload can be large. The other fields of a signal stand before it (``_skip`` passes over
them) and after it (``_fields_behind`` finds them at the end of the bytes).
"""

import re
import struct
from collections.abc import Callable, Generator, Iterable
from functools import cache
from itertools import islice
from typing import Any

import msgspec

from otpy._distribution.codec import DecodeError
from otpy._distribution.codec.format import (
    DICT,
    FROZENSET,
    ITEMS_PER_STEP,
    JOINED,
    NATIVE,
    PID,
    REF,
    SET,
    array_head,
)
from otpy._distribution.codec.unpacking import BUILDERS, Unpacking, joined
from otpy._distribution.frames import PAYLOAD, STREAM, TRACED, Stream, read_large
from otpy.terms.pid import Pid
from otpy.terms.signals import DownSignal, ExitSignal, ReplySignal, Signal, SpawnSignal

_decode = msgspec.msgpack.Decoder().decode
VALUES_PER_STEP = 2048  # values that are read in one step; a small call may wait for several steps
_KNOWN = 4096  # short strings that are cached, because the same keys occur again and again
_MANY_ITEMS = 32  # if more items than this are left in an array, runs of numbers are read at once


def _readers(firsts: Iterable[int], forms: str) -> dict[int, tuple[Callable[..., Any], int]]:
    """By first byte: the function that reads the number after it, and the length with that byte."""
    structs = zip(firsts, (struct.Struct(f">{form}") for form in forms), strict=True)
    return {first: (one.unpack_from, 1 + one.size) for first, one in structs}


_NUMBERS = _readers(range(0xCA, 0xD4), "fdBHIQbhiq")
_LENGTHS = _readers((0xC4, 0xC5, 0xC6, 0xD9, 0xDA, 0xDB, 0xDC, 0xDD), "BHIBHIHI")
_TEXTS = (0xD9, 0xDA, 0xDB)
_ARRAYS = (0xDC, 0xDD)
_NAMED = {0xC0: None, 0xC2: False, 0xC3: True}
_SMALL_RUN = re.compile(b"[\\0-\\x7f\\xe0-\\xff]{1,1024}+")


@cache  # few programs receive long runs of numbers, and all would wait for the patterns
def _run_of(first: int) -> re.Pattern[bytes]:
    """The pattern of consecutive numbers of one type.

    It matches at most 1024 of them, which limits the length of a step.
    """
    size = _NUMBERS[first][1]
    return re.compile(b"(?:%b[\\0-\\xff]{%d}){1,1024}+" % (re.escape(bytes((first,))), size - 1))


_GROWING = (DICT, SET, FROZENSET)
_KINDS: dict[int, type[Any]] = {
    kind.__struct_config__.tag: kind  # type: ignore[misc]  # they are numbers
    for kind in PAYLOAD
}
_END = 2048  # bytes that are enough for all fields after a payload
_TRACE = 57  # bytes of a ``traceparent``, with the two that say how long it is
_NIL = b"\xc0"
_BEHIND: dict[type[Any], tuple[Any, int]] = {
    ReplySignal: (msgspec.msgpack.Decoder(tuple[Pid | None]), 1),
    DownSignal: (msgspec.msgpack.Decoder(tuple[Pid | None]), 1),
    ExitSignal: (msgspec.msgpack.Decoder(tuple[bool]), 1),
    SpawnSignal: (msgspec.msgpack.Decoder(tuple[bool, bool, str]), 3),
}
_BEGINNINGS = (0x95, 0xC0, 0xC2, 0xC3)  # first bytes of a pid, None, False and True


def reading(
    data: bytes, at: int, term: Callable[[Any], Any] | None, reader: Unpacking
) -> Generator[int, None, Any]:
    """Read the value that begins at ``at``. Yields the current position about every millisecond.

    ``term`` gives pids and references the node name that they have on this node. Any exception may
    be raised for bytes that are not a value, or for a value that cannot be created here.
    """
    outer: list[tuple[int, list[Any], int, Any]] = []  # the containers around the current one
    texts: dict[bytes, str] = {}
    # The current container: its tag, its latest items, the number of missing items, and the dict
    # or set that already holds the earlier items.
    tag, items, left, made = -1, list[Any](), 1, None
    add = items.append
    while True:
        steps = iter(range(VALUES_PER_STEP))
        for _ in steps:
            first = data[at]
            if first < 0x80 or first >= 0xE0:
                if left > _MANY_ITEMS and (data[at + 1] < 0x80 or data[at + 1] >= 0xE0):
                    run = _SMALL_RUN.match(data, at, at + left)
                    assert run is not None
                    numbers = _numbers(run, 1, steps)
                    items += numbers
                    left -= len(numbers) - 1
                    at = run.end()
                else:
                    add(first if first < 0x80 else first - 0x100)
                    at += 1
            elif 0xA0 <= first < 0xC0:
                raw = data[at + 1 : at + first - 0x9F]
                at += first - 0x9F
                text = texts.get(raw)
                if text is None:
                    text = raw.decode()
                    if len(texts) < _KNOWN:
                        texts[raw] = text
                add(text)
            elif 0x90 <= first < 0xA0 or first in _ARRAYS:
                if first < 0xA0:
                    count, at = first & 15, at + 1
                else:
                    read, size = _LENGTHS[first]
                    (count,), at = read(data, at + 1), at + size
                outer.append((tag, items, left, made))
                tag, items, left, made = data[at], list[Any](), count - 1, None
                add = items.append
                at += 1
                if tag not in BUILDERS or not 0 <= left <= len(data) - at:
                    raise DecodeError(f"no value begins with {tag} and has {left} items")
                if left:
                    continue
                left = 1  # it is empty, and ends here
            elif first in _NUMBERS:
                read, size = _NUMBERS[first]
                if left > _MANY_ITEMS and data[at + size] == first:
                    run = _run_of(first).match(data, at, at + left * size)
                    assert run is not None
                    numbers = _numbers(run, size, steps)
                    items += numbers
                    left -= len(numbers) - 1
                    at = run.end()
                else:
                    add(read(data, at + 1)[0])
                    at += size
            elif first in _NAMED:
                add(_NAMED[first])
                at += 1
            elif first in _LENGTHS:
                read, size = _LENGTHS[first]
                (length,), at = read(data, at + 1), at + size
                part = memoryview(data)[at : at + length]
                if len(part) < length:
                    raise DecodeError("a text or bytes object ends too early")
                add(str(part, "utf-8") if first in _TEXTS else bytes(part))
                at += length
                _spend(steps, length >> (4 if tag == NATIVE else 9))
            else:
                raise DecodeError(f"no value begins with {first:#x}")
            left -= 1
            while not left:
                if not outer:
                    if at > len(data):
                        raise DecodeError("the last text ends too early")
                    return reader.whole(items[0])
                value = _finished(reader, tag, items, made, term)
                tag, items, left, made = outer.pop()
                add = items.append
                add(value)
                left -= 1
            if tag == JOINED or (len(items) >= ITEMS_PER_STEP and tag in _GROWING):
                made = _grown(tag, items, made)
        yield at


def _numbers(run: re.Match[bytes], size: int, steps: Any) -> list[Any]:
    data = run.group()
    numbers: list[Any] = _decode(array_head(len(data) // size) + data)
    _spend(steps, len(numbers) >> 3)
    return numbers


def _spend(steps: Any, count: int) -> None:
    """Shorten the current step by ``count`` values, because the last one took as long as these."""
    for _ in islice(steps, min(count, VALUES_PER_STEP)):
        pass


def _grown(tag: int, items: list[Any], made: Any) -> Any:
    """Move the items read so far into a large container, so that the last step stays short."""
    if tag == JOINED:
        made = joined(made, items)
        items.clear()
        return made
    if tag != DICT:
        made = made or set[Any]()
        made.update(items)
        items.clear()
        return made
    made = made or dict[Any, Any]()
    even = len(items) & ~1
    made.update(zip(items[:even:2], items[1:even:2], strict=True))
    del items[:even]
    return made


def _finished(
    reader: Unpacking, tag: int, items: list[Any], made: Any, term: Callable[[Any], Any] | None
) -> Any:
    if made is not None:
        made = _grown(tag, items, made)
        if items:
            raise DecodeError("a key without a value")
        return frozenset(made) if tag == FROZENSET else made
    value = BUILDERS[tag](reader, items)
    return term(value) if term is not None and tag in (PID, REF) else value


# The signal around the payload.


def signal_around(first: bytes, last: bytes) -> tuple[Signal | Stream, int]:
    """The signal of a large message without its payload, and the position of the payload.

    ``first`` and ``last`` are each the whole message, or its first and its last bytes. Raises
    ``DecodeError``.
    """
    try:
        tag = first[1]
        if tag == STREAM:
            # Sender, destination and kind; then a list of one message, whose length has 5 bytes.
            at = _skip(first, 2, 3) + 5
            return read_large(first[:at] + _NIL), at
        kind = _KINDS[tag]
        at = _skip(first, 2, kind.__struct_fields__.index(PAYLOAD[kind]))
        end, trace = last[-_END:], b""
        if kind in TRACED and first[0] == array_head(1 + len(kind.__struct_fields__))[0]:
            end, trace = end[:-_TRACE], end[-_TRACE:]
        return read_large(first[:at] + _NIL + _fields_behind(kind, end) + trace), at
    except IndexError, KeyError, struct.error:
        raise DecodeError("no signal that can be large") from None


def _skip(data: bytes, at: int, count: int) -> int:
    """Return the position after ``count`` short values that begin at ``at``."""
    while count:
        count -= 1
        first = data[at]
        if 0x90 <= first < 0xA0:
            count += first & 15
            at += 1
        elif 0xA0 <= first < 0xC0:
            at += first - 0x9F
        elif first in _NUMBERS:
            at += _NUMBERS[first][1]
        elif first in _TEXTS:
            read, size = _LENGTHS[first]
            at += size + read(data, at + 1)[0]
        elif first < 0x80 or first >= 0xE0 or first in _NAMED:
            at += 1
        else:
            raise DecodeError(f"{first:#x} stands before the payload")
    return at


def _fields_behind(kind: type[Any], end: bytes) -> bytes:
    """The bytes of the fields that follow the payload of a signal.

    They are the longest end of the message that can be decoded as these fields, so the payload need
    not be read first.
    """
    if kind not in _BEHIND:
        return b""
    decoder, count = _BEHIND[kind]
    for at in range(len(end)):
        if end[at] in _BEGINNINGS:
            try:
                decoder.decode(array_head(count) + end[at:])
            except ValueError, msgspec.MsgspecError:  # ValueErrors only since 0.20
                continue
            return end[at:]
    raise DecodeError(f"no {kind.__name__} ends like that")
