"""Erlang's external term format: values as a BEAM reads and writes them.

Rules of this file:

1. Lengths are checked before memory is allocated. What is cut short, nested too deeply or not a
   term raises ``BadTerm``, and nothing else is raised.
2. Decoding runs no code and imports no module. A fun stays opaque.
3. What a BEAM would refuse is refused here, in both directions. One such term, for example a NaN,
   costs the whole connection, and a term that arrived may be sent on.
4. Atoms fill no table without a limit, neither here nor on a BEAM, which never frees one.

A pid of a BEAM is ``Pid(0, node, creation, serial << 32 | id)``. The identifiers of otpy have a
form that OTP 23 accepts, too. It knows 15 bits of an ``id`` and 13 of a ``serial``, so the number
of a process is spread over both. When they are used up, the next processes get another creation,
which no release checks. A reference has three words, and the creation of the process that owns it.
``LocalNode`` says how the identifiers of this node look outside.
"""

from collections.abc import Mapping
from enum import Enum
from math import isfinite
from struct import Struct
from struct import error as StructError
from typing import Any, Final

import msgspec

from otpy._distribution.codec.format import Unfit
from otpy.beam._machines.classes import STRUCT, Form, form_of, struct_of
from otpy.terms.atom import MAX_ATOM, Atom, from_bytes, to_bytes
from otpy.terms.atom import ExternalFun as ExternalFun
from otpy.terms.errors import NotSendable, OtpyError
from otpy.terms.names import At
from otpy.terms.pid import Creation, Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import type_of

MAX_DEPTH = 256  # levels of nested containers
MAX_SHARED = 4_096  # incoming atoms that are kept for reuse; the others are garbage-collected
MAX_REMEMBERED = 1_024  # entries of a cache of pids, references or control messages
MAX_BITS = 4_194_240  # bits of an integer that is sent; since OTP 26 more end the connection
MAX_SENT = 10_000  # different atoms that a node sends in its life, without ``_OF_PROTOCOLS``

VERSION = 131
SMALL_INTEGER, INTEGER, SMALL_BIG, LARGE_BIG, NEW_FLOAT = 97, 98, 110, 111, 70
OLD_FLOAT = 99
TEXT_STEP = 1 << 20  # characters that are encoded at once
ATOM_UTF8, SMALL_ATOM_UTF8, ATOM_LATIN1, SMALL_ATOM_LATIN1 = 118, 119, 100, 115
SMALL_TUPLE, LARGE_TUPLE, NIL, STRING, LIST, MAP = 104, 105, 106, 107, 108, 116
BINARY, BIT_BINARY = 109, 77
NEW_PID, NEW_PORT, V4_PORT, NEWER_REFERENCE, NEW_FUN, EXPORT = 88, 89, 120, 90, 112, 113
RECORD = 67
TWO_ZEROS_SINCE, RECORDS_SINCE = 27, 29  # releases of OTP
ID_BITS, SERIAL_BITS, PORT_BITS = 15, 13, 28  # the widths that OTP 23 knows
# The bits of an otpy process's number: those in its pid, and those that are added to its creation,
# above the bits that change when a node restarts.
PID_BITS, CREATION_BITS, RESTART_BITS = ID_BITS + SERIAL_BITS, 8, 24

_U16, _U32, _I32, _F64 = Struct(">H"), Struct(">I"), Struct(">i"), Struct(">d")
_HEAD = Struct(">BI")  # a tag and a length
_SMALL = [bytes((SMALL_INTEGER, number)) for number in range(256)]
_TUPLES = [bytes((SMALL_TUPLE, count)) for count in range(256)]
_PID, _OLD_PORT, _PORT = Struct(">III"), Struct(">II"), Struct(">QI")
_FUN = Struct(">IB16sII")  # size, arity, digest of the module, index, number of free variables
# A creation and the words of a reference, by their number.
_WORDS: list[Struct] = [Struct(f">{count + 1}I") for count in range(6)]
_LOW = 0xFFFF_FFFF
_ID, _SERIAL, _PROCESS = (1 << ID_BITS) - 1, (1 << SERIAL_BITS) - 1, (1 << PID_BITS) - 1
_FIRST = (1 << 18) - 1  # the bits that OTP 23 knows of the first word of a reference
_RESTARTS = (1 << RESTART_BITS) - 1
_EPOCH = 1 << 36  # milliseconds; an incarnation of otpy started later, in 1972 at the earliest
_ZERO, _MINUS_ZERO = b"F" + _F64.pack(0.0), b"F" + _F64.pack(-0.0)


class BadTerm(OtpyError, ValueError):
    """The bytes are not one term that a BEAM would accept, or exceed a limit."""


class Port(msgspec.Struct, frozen=True):
    """A port of a BEAM, such as an open socket. It can be compared and sent back."""

    node: Atom
    id: int
    creation: int


class Fun(msgspec.Struct, frozen=True):
    """An anonymous function of a BEAM, as its term. It can be sent back, but not called."""

    data: bytes


class ImproperList(msgspec.Struct, frozen=True):
    """A list whose tail is no list: ``[a, b | tail]``."""

    items: tuple[Any, ...]
    tail: Any


class Echo(Atom):
    """An atom that goes back to the BEAM that has sent it, so it is not counted as sent."""

    __slots__ = ()


class BitString(msgspec.Struct, frozen=True):
    """A bit string that does not end with a whole byte; ``last_bits`` of the last byte count."""

    data: bytes
    last_bits: int


class NativeRecord(msgspec.Struct, frozen=True):
    """A native record, ``#module:name{...}``. It can be sent to nodes of OTP 29 and later."""

    module: Atom
    name: Atom
    fields: tuple[Atom, ...]
    values: tuple[Any, ...]
    is_exported: bool


class Output(bytearray):
    """Terms that are being written for a node of ``release``; 0 stands for any release."""

    release = 0


class FrozenList(tuple[Any, ...]):
    """A list inside the key of a map, where Python needs a hash. It is sent as a list."""

    __slots__ = ()


class MapPairs(tuple[tuple[Any, Any], ...]):
    """A map as its ``(key, value)`` pairs, where a dict cannot hold it. It is sent as a map.

    This is a map inside the key of a map, or one with keys that are equal in Python only, such as
    ``1`` and ``1.0``.
    """

    __slots__ = ()


OPAQUE: Final = (Port, Fun, ExternalFun, ImproperList, BitString, FrozenList, MapPairs)


class LocalNode(msgspec.Struct, frozen=True):
    """This node, as its processes name it, and as a BEAM does."""

    inside: Creation
    node: str
    creation: int


class Codec:
    """Encodes and decodes the terms of one node.

    Any number of threads may use it at once. ``local`` may be set later, when the name and creation
    of the node are known. ``peers`` has the nodes that it is connected with, so that the pids of
    otpy nodes are the same whether they arrive from there or from a BEAM.
    """

    def __init__(self, local: LocalNode | None = None) -> None:
        self.local = local
        self.peers: Mapping[str, Creation] = {}
        self._shared: dict[bytes, Atom] = {}
        self._sent: dict[str, bytes] = {}  # the term of each atom that was sent
        self._room = iter(range(MAX_SENT))  # ``next`` of it is atomic, so threads need no lock
        # The pids and references of the latest messages: a call has each of them several times.
        self._read: dict[bytes, Any] = {}
        self._written: dict[Pid | Ref, bytes] = {}

    # Decoding.

    def decode(self, data: bytes) -> Any:
        value, end = self.decode_at(data, 0)
        if end != len(data):
            raise BadTerm(f"{len(data) - end} bytes after the term")
        return value

    def decode_at(self, data: bytes, start: int) -> tuple[Any, int]:
        """Return the value of the term that begins at ``start``, and the place where it ends.

        Raises ``BadTerm``.
        """
        if start >= len(data):
            raise BadTerm("the term is cut short")
        if data[start] != VERSION:
            raise BadTerm(f"expected the version byte {VERSION}, not {data[start]}")
        return self.term_at(data, start + 1)

    def term_at(self, data: bytes, start: int) -> tuple[Any, int]:
        """Return the same as ``decode_at``, for a term without its version byte."""
        try:
            value, end = self._term(data, start, 0)
        except IndexError, StructError:
            raise BadTerm("the term is cut short") from None
        except UnicodeDecodeError:
            raise BadTerm("an atom that is not valid UTF-8") from None
        except RecursionError:  # the caller's stack was almost full already
            raise BadTerm("nested too deeply") from None
        if end > len(data):
            raise BadTerm("the term is cut short")
        return value, end

    def _term(self, b: bytes, i: int, depth: int) -> tuple[Any, int]:
        """Return the value of the term whose tag is at ``i``, and the place where it ends."""
        tag = b[i]
        i += 1
        if tag == SMALL_ATOM_UTF8:
            end = i + 1 + b[i]
            return self._shared.get(b[i + 1 : end]) or self._atom(_within(b, i + 1, end)), end
        if tag == SMALL_INTEGER:
            return b[i], i + 1
        if tag == SMALL_TUPLE:
            items, i = self._items(b, i + 1, b[i], depth)
            return tuple(items), i
        if tag == BINARY:
            end = i + 4 + _U32.unpack_from(b, i)[0]
            if end > len(b):
                raise BadTerm("the term is cut short")
            raw = b[i + 4 : end]
            return (raw.decode() if raw.isascii() else from_bytes(raw)), end
        if tag == INTEGER:
            return _I32.unpack_from(b, i)[0], i + 4
        if tag == NIL:
            return [], i
        if tag == LIST:
            return self._list(b, i, depth)
        if tag == MAP:
            return self._map(b, i, depth)
        if tag == NEW_PID:
            return self._pid(b, i)
        if tag == NEWER_REFERENCE:
            return self._reference(b, i)
        if tag == STRING:  # a list of small integers
            end = i + 2 + _U16.unpack_from(b, i)[0]
            return [*_within(b, i + 2, end)], end
        if tag == NEW_FLOAT:
            number: float = _F64.unpack_from(b, i)[0]
            if not isfinite(number):
                raise BadTerm(f"{number} is not a float of Erlang")
            return number, i + 8
        if tag == SMALL_BIG:
            return _integer(b, i + 1, b[i])
        if tag == LARGE_BIG:
            return _integer(b, i + 4, _U32.unpack_from(b, i)[0])
        return self._rare(tag, b, i, depth)

    def _rare(self, tag: int, b: bytes, i: int, depth: int) -> tuple[Any, int]:
        if tag == LARGE_TUPLE:
            items, i = self._items(b, i + 4, _U32.unpack_from(b, i)[0], depth)
            return tuple(items), i
        if tag in _ATOMS:
            raw, i = _text(b, i - 1)
            return self._atom(raw), i
        if tag in (V4_PORT, NEW_PORT):
            node, i = self._name(b, i)
            form = _PORT if tag == V4_PORT else _OLD_PORT
            return Port(node, *form.unpack_from(b, i)), i + form.size
        if tag == BIT_BINARY:
            end = i + 5 + _U32.unpack_from(b, i)[0]
            bits, data = b[i + 4], _within(b, i + 5, end)
            if bits > 8 or (bits == 0) is not (data == b""):
                raise BadTerm(f"{len(data)} bytes with {bits} bits in the last one")
            return (BitString(data, bits) if 0 < bits < 8 else from_bytes(data)), end
        if tag == EXPORT:
            module, i = self._name(b, i)
            function, i = self._name(b, i)
            if b[i] != SMALL_INTEGER:
                raise BadTerm("the arity of a function is not an integer up to 255")
            return ExternalFun(module, function, b[i + 1]), i + 2
        if tag == OLD_FLOAT:
            return _float_of_text(_within(b, i, i + 31)), i + 31
        if tag == NEW_FUN:
            return self._fun(b, i, depth)
        if tag == RECORD:
            return self._record(b, i, depth)
        raise BadTerm(f"unknown tag {tag}")

    def _record(self, b: bytes, i: int, depth: int) -> tuple[NativeRecord, int]:
        """Read a record: the number of fields, flags, all names, and then the values."""
        count, flags, i = _U32.unpack_from(b, i)[0], b[i + 4], i + 5
        if flags > 1:
            raise BadTerm(f"a record with the flags {flags}")
        names: list[Atom] = []
        for _ in range(2 + count):
            name, i = self._name(b, i)
            names.append(name)
        values, i = self._items(b, i, count, depth)
        return NativeRecord(names[0], names[1], tuple(names[2:]), tuple(values), bool(flags)), i

    def _atom(self, raw: bytes) -> Any:
        if raw == b"true":
            return True
        if raw == b"false":
            return False
        return None if raw == b"nil" else self._plain_atom(raw)

    def _plain_atom(self, raw: bytes) -> Atom:
        atom = self._shared.get(raw)
        if atom is None:
            atom = Atom(raw.decode())
            if len(atom) > MAX_ATOM:
                raise BadTerm(f"an atom of {len(atom)} characters")
            if len(self._shared) < MAX_SHARED and raw not in _WORDS_OF_PYTHON:
                self._shared[raw] = atom
        return atom

    def _name(self, b: bytes, i: int) -> tuple[Atom, int]:
        """Return the atom at ``i``, which names a node, module or function."""
        if b[i] == SMALL_ATOM_UTF8:
            end = i + 2 + b[i + 1]
            atom = self._shared.get(b[i + 2 : end])
            if atom is not None:
                return atom, end
        if b[i] not in _ATOMS:
            raise BadTerm("expected a name, which is an atom")
        raw, i = _text(b, i)
        return self._plain_atom(raw), i

    def _items(self, b: bytes, i: int, count: int, depth: int) -> tuple[list[Any], int]:
        if depth >= MAX_DEPTH:
            raise BadTerm(f"nested deeper than {MAX_DEPTH}")
        if count > len(b) - i:  # each item has a byte at least
            raise BadTerm(f"{count} items in {len(b) - i} bytes")
        items: list[Any] = []
        add, term, shared, depth = items.append, self._term, self._shared, depth + 1
        for _ in range(count):
            tag = b[i]
            if tag == SMALL_INTEGER:  # the most frequent terms are read without a call
                add(b[i + 1])
                i += 2
                continue
            if tag == SMALL_ATOM_UTF8:
                end = i + 2 + b[i + 1]
                atom = shared.get(b[i + 2 : end])
                if atom is not None:
                    add(atom)
                    i = end
                    continue
            item, i = term(b, i, depth)
            add(item)
        return items, i

    def _list(self, b: bytes, i: int, depth: int) -> tuple[Any, int]:
        items, i = self._items(b, i + 4, _U32.unpack_from(b, i)[0], depth)
        if b[i] == NIL:
            return items, i + 1
        tail, i = self._term(b, i, depth + 1)
        if type_of(tail) is list:
            return items + tail, i
        if type_of(tail) is ImproperList:
            return ImproperList((*items, *tail.items), tail.tail), i
        return (ImproperList(tuple(items), tail) if items else tail), i

    def _map(self, b: bytes, i: int, depth: int) -> tuple[Any, int]:
        count = _U32.unpack_from(b, i)[0]
        items, i = self._items(b, i + 4, 2 * count, depth)
        keys, values = items[::2], items[1::2]
        try:
            found = dict(zip(keys, values, strict=True))
        except TypeError:  # a list or a map in a key
            keys = [*map(_frozen, keys)]
            found = dict(zip(keys, values, strict=True))
        else:
            if len(found) == count:
                return (struct_of(found) if STRUCT in found else found), i
        if len({*map(_exact, keys)}) < count:
            raise BadTerm("a map has a key twice")
        return (found if len(found) == count else MapPairs(zip(keys, values, strict=True))), i

    def _pid(self, b: bytes, i: int) -> tuple[Pid, int]:
        raw = b[i : i + 14 + b[i + 1]]  # if the name is a short atom, as almost always
        pid: Pid | None = self._read.get(raw)
        if pid is not None:
            return pid, i + len(raw)
        start = i
        node, i = self._name(b, i)
        low, high, creation = _PID.unpack_from(b, i)
        made, before = self._made(node, creation)
        if made is None:
            return Pid(0, str(node), creation, high << 32 | low), i + 12
        number = before + (high << ID_BITS | low) if made.started else high << 32 | low
        pid = Pid(made.started, made.node, made.bits, number)
        remember(self._read, b[start : i + 12], pid)
        return pid, i + 12

    def _reference(self, b: bytes, i: int) -> tuple[Ref, int]:
        count: int = _U16.unpack_from(b, i)[0]
        if not 1 <= count <= 5:
            raise BadTerm(f"a reference of {count} words")
        raw = b[i : i + 8 + b[i + 3] + 4 * count]  # if the name is a short atom
        ref: Ref | None = self._read.get(raw)
        if ref is not None:
            return ref, i + len(raw)
        start = i
        node, i = self._name(b, i + 2)
        words: tuple[int, ...] = (*_WORDS[count].unpack_from(b, i), 0, 0, 0, 0)
        i += 4 * (count + 1)
        creation, one, two, three, four, five = words[:6]
        made, before = self._made(node, creation)
        if made is not None and made.started and count == 3:
            number = (three & 15) << 50 | two << 18 | one
            ref = Ref(made.started, made.node, made.bits, number, before + (three >> 4))
        else:  # the whole reference, in fields of 64 bits that the mesh of otpy can send
            first = one << 3 | count % 5
            ref = Ref(first, str(node), creation, three << 32 | two, five << 32 | four)
        if made is not None:
            raw = b[start:i]
            remember(self._read, raw, ref)
            if not made.started:  # the answer to a BEAM's call will contain this reference
                remember(self._written, ref, b"Z" + raw)
        return ref, i

    def _made(self, node: str, creation: int) -> tuple[Creation | None, int]:
        """Return the incarnation of a known node to which a pid or reference belongs.

        The second value is the number of processes before those that have this creation. Another
        otpy node sends a pid of this one on with the random bits of its incarnation.
        """
        local = self.local
        made: Creation | None
        known: tuple[int, ...]
        if local is not None and node == local.node:
            made, known = local.inside, (local.creation, local.inside.bits)
        else:
            made = self.peers.get(node)
            if made is None:
                return None, 0
            known = (made.bits,)
        if creation in known:
            return made, 0
        for first in known:
            later = creation - first & _LOW
            if made.started and not later & _RESTARTS:
                return made, later >> RESTART_BITS << PID_BITS
        return None, 0

    def _fun(self, b: bytes, i: int, depth: int) -> tuple[Fun, int]:
        """Check an anonymous function and return its bytes; its size includes the size itself."""
        start = i - 1
        size, _, _, _, free = _FUN.unpack_from(b, i)
        _within(b, i, i + size)
        _, place = self._name(b, i + _FUN.size)
        for _ in range(2):  # the index and hash that older releases used
            if b[place] not in (SMALL_INTEGER, INTEGER):
                raise BadTerm("a fun whose index is not an integer")
            _, place = self._term(b, place, depth)
        if b[place] != NEW_PID:
            raise BadTerm("a fun whose creator is not a pid")
        _, place = self._pid(b, place + 1)
        _, place = self._items(b, place, free, depth)
        if place != i + size:
            raise BadTerm("the size of a fun is wrong")
        return Fun(b[start:place]), place

    # Encoding.

    def encode(self, value: Any, what: str = "message", release: int = 0) -> bytes:
        """Return the term of a value, for a node of ``release``.

        Raises ``NotSendable`` with the path to a part that has no term; the path begins with
        ``what``.
        """
        out = Output((VERSION,))
        out.release = release
        self.append(out, value, what)
        return bytes(out)

    def append(self, out: Output, value: Any, what: str = "message") -> None:
        """Append the term of a value, without its version byte. Raises the same as ``encode``."""
        try:
            self._put(out, value, 0)
        except Unfit as refused:
            path = "".join((what, *reversed(refused.path)))
            raise NotSendable(path[:200], refused.why) from None
        except RecursionError:  # the caller's stack was almost full already
            raise NotSendable(what, "nested too deeply") from None
        except (StructError, ValueError, TypeError) as error:  # such as a Port with a negative id
            raise NotSendable(what, f"a value out of range: {error}") from None

    def _put(self, out: Output, value: Any, depth: int) -> None:
        kind = type_of(value)
        if kind is Atom:
            out += self._sent.get(value) or self._new_atom(value)
        elif kind is str:
            if len(value) > TEXT_STEP:
                _put_long(out, value)
                return
            raw = _bytes_of(value)
            out += _HEAD.pack(BINARY, len(raw))
            out += raw
        elif kind is int:
            number: int = value
            out += _SMALL[number] if 0 <= number < 256 else _integer_term(number)
        elif kind is tuple:
            count = len(value)
            out += _TUPLES[count] if count < 256 else _HEAD.pack(LARGE_TUPLE, count)
            self._put_items(out, value, depth)
        elif kind is list or kind is FrozenList:
            items = value[:]  # a copy, because another thread may change the list
            if items:
                out += _HEAD.pack(LIST, len(items))
                self._put_items(out, items, depth)
            out.append(NIL)
        elif kind is dict:
            self._put_map(out, [*value.copy().items()], depth)
        elif value is None:
            out += b"w\x03nil"
        elif kind is bool:
            out += b"w\x04true" if value else b"w\x05false"
        elif kind is float:
            if not isfinite(value):
                raise Unfit(f"{value} is not a float of Erlang")
            out += b"F" + _F64.pack(value)
        elif kind is bytes:
            out += _HEAD.pack(BINARY, len(value))
            out += value
        elif kind is Pid or kind is Ref:
            out += self.identifier(value)
        else:
            self._put_rare(out, kind, value, depth)

    def _put_rare(self, out: Output, kind: Any, value: Any, depth: int) -> None:
        if kind is MapPairs:  # sorted, so that equal maps have equal terms
            pairs = sorted(value, key=lambda pair: self._key(pair[0], depth, out.release))
            self._put_map(out, pairs, depth)
        elif kind is At:
            out += _TUPLES[2]
            self._put_atom(out, value.name)
            out += _atom_term(value.node)
        elif kind is ImproperList:
            out += _HEAD.pack(LIST, len(value.items))
            self._put_items(out, (*value.items, value.tail), depth)
        elif kind is BitString:
            out += _HEAD.pack(BIT_BINARY, len(value.data)) + bytes((value.last_bits,)) + value.data
        elif kind is Port:
            short = 0 <= value.id < 1 << PORT_BITS
            out.append(NEW_PORT if short else V4_PORT)
            out += _atom_term(value.node)
            out += (_OLD_PORT if short else _PORT).pack(value.id, value.creation)
        elif kind is ExternalFun:
            out.append(EXPORT)
            self._put_atom(out, value.module)
            self._put_atom(out, value.function)
            out += bytes((SMALL_INTEGER, value.arity))
        elif kind is Echo:
            out += _atom_term(value)
        elif kind is Fun:
            out += value.data
        elif kind is NativeRecord:
            self._put_record(out, value, depth)
        elif (form := form_of(kind)) is not None:
            self._put_object(out, form, value, depth)
        elif issubclass(kind, Enum):
            self._put(out, value.value, depth)
        else:
            raise Unfit(
                f"a {kind.__module__}.{kind.__qualname__} cannot be sent to a BEAM; send plain "
                "values, or a data class with @tagged or @struct"
            )

    def _put_record(self, out: Output, record: NativeRecord, depth: int) -> None:
        if out.release < RECORDS_SINCE:
            raise Unfit(f"a native record needs a connected node of OTP {RECORDS_SINCE} or later")
        if len(record.fields) != len(record.values):
            raise Unfit("a native record needs a value for each field")
        out += _HEAD.pack(RECORD, len(record.fields)) + bytes((bool(record.is_exported),))
        for name in (record.module, record.name, *record.fields):
            self._put_atom(out, name)
        self._put_items(out, record.values, depth)

    def _put_object(self, out: Output, form: Form, value: Any, depth: int) -> None:
        """Append the tuple or struct that an object stands for."""
        if depth >= MAX_DEPTH:
            raise Unfit(f"nested deeper than {MAX_DEPTH}, or in a circle")
        size = len(form.fields) + 1
        if form.is_struct:
            out += _HEAD.pack(MAP, size)
            self._put_atom(out, STRUCT)
        else:
            out += _TUPLES[size] if size < 256 else _HEAD.pack(LARGE_TUPLE, size)
        self._put_atom(out, form.word)
        name = ""
        try:
            for name in form.fields:
                if form.is_struct:
                    self._put_atom(out, name)
                self._put(out, getattr(value, name), depth + 1)
        except AttributeError:
            raise Unfit(f"the field {name} has no value") from None
        except Unfit as refused:
            refused.path.append(f".{name}")
            raise

    def _put_items(self, out: Output, items: Any, depth: int) -> None:
        if depth >= MAX_DEPTH:
            raise Unfit(f"nested deeper than {MAX_DEPTH}, or in a circle")
        number, put, depth = 0, self._put, depth + 1
        try:
            for number, item in enumerate(items):  # noqa: B007 - its last value is needed below
                put(out, item, depth)
        except Unfit as refused:
            refused.path.append(f"[{number}]")
            raise

    def _put_map(self, out: Output, pairs: list[tuple[Any, Any]], depth: int) -> None:
        if depth >= MAX_DEPTH:
            raise Unfit(f"nested deeper than {MAX_DEPTH}, or in a circle")
        out += _HEAD.pack(MAP, len(pairs))
        # Keys that differ in Python may be one key there: b"a" and "a".
        seen: set[bytes] | None = set() if _may_coincide(pairs) else None
        key, place = None, ""
        put, depth = self._put, depth + 1
        try:
            for key, value in pairs:
                place, start = " key {}", len(out)
                put(out, key, depth)
                if seen is not None:
                    term = bytes(out[start:])
                    if out.release < TWO_ZEROS_SINCE:
                        term = term.replace(_MINUS_ZERO, _ZERO)
                    if term in seen:
                        raise Unfit("the map has this key twice")
                    seen.add(term)
                place = "[{}]"
                put(out, value, depth)
        except Unfit as refused:
            refused.path.append(place.format(shown(key, 40)))
            raise

    def _key(self, key: Any, depth: int, release: int) -> bytes:
        out = Output()
        out.release = release
        self._put(out, key, depth + 1)
        return bytes(out)

    def _put_atom(self, out: bytearray, text: str) -> None:
        out += self._sent.get(text) or self._new_atom(text)

    def _new_atom(self, text: str) -> bytes:
        term = _atom_term(text)
        if text not in _OF_PROTOCOLS and next(self._room, None) is None:
            raise Unfit(
                f"the atom {shown(text, 80)} would be one more than {MAX_SENT}, and a BEAM never "
                "frees an atom; send a str"
            )
        self._sent[str(text)] = term
        return term

    def identifier(self, value: Pid | Ref) -> bytes:
        known = self._written.get(value)
        if known is not None:
            return known
        out = bytearray()
        if type(value) is Pid:
            self._put_pid(out, value)
        else:
            self._put_reference(out, value)  # type: ignore[arg-type]  # a Ref
        term = bytes(out)
        remember(self._written, value, term)
        return term

    def _put_pid(self, out: bytearray, pid: Pid) -> None:
        local = self.local
        out.append(NEW_PID)
        if local is not None and _is_of(pid, local.inside):
            out += _atom_term(local.node)
            creation = local.creation
        else:
            out += _atom_term(pid.node)
            creation = pid.bits
        number = pid.number
        if pid.started:
            creation = _creation_of(number, creation)
            out += _PID.pack(number & _ID, number >> ID_BITS & _SERIAL, creation)
        else:  # the pid is that of a BEAM
            out += _PID.pack(number & _LOW, number >> 32, creation)

    def _put_reference(self, out: bytearray, ref: Ref) -> None:
        local = self.local
        node, creation, number, owner = ref.node, ref.bits, ref.number, ref.owner
        own = local is not None and _is_of(ref, local.inside)
        if local is not None and own:
            node, creation = local.node, local.creation
        if own or ref.started >= _EPOCH:
            out += b"Z\0\3"
            out += _atom_term(node)
            last = (owner & _PROCESS) << 4 | number >> 50
            creation = _creation_of(owner, creation)
            out += _WORDS[3].pack(creation, number & _FIRST, number >> 18 & _LOW, last)
        else:  # the reference is a BEAM's, as ``_reference`` made it
            first, count = ref.started >> 3, ref.started & 7 or 5
            out += b"Z" + _U16.pack(count)
            out += _atom_term(node)
            words = (first, number & _LOW, number >> 32, owner & _LOW, owner >> 32)
            out += _WORDS[count].pack(creation, *words[:count])
        if own:  # the answer to this node's call will contain this reference
            remember(self._read, bytes(out[1:]), ref)


def _float_of_text(text: bytes) -> float:
    """Return a float of OTP 24, which writes them as text until it knows the other node."""
    try:
        number = float(text.rstrip(b"\0").replace(b"_", b"?"))  # Python would skip the _
    except ValueError:
        number = float("nan")
    if not isfinite(number):
        raise BadTerm(f"{text!r} is not a float of Erlang")
    return number


def remember(table: dict[Any, Any], key: Any, value: Any) -> None:
    if len(table) >= MAX_REMEMBERED:
        table.clear()
    table[key] = value


def _creation_of(number: int, first: int) -> int:
    """Return the creation for the process with a number, if the first process has ``first``."""
    if number <= _PROCESS:
        return first
    before = number >> PID_BITS
    if before >> CREATION_BITS:
        raise Unfit(f"the number of a process is {number}")
    return first + (before << RESTART_BITS) & _LOW


def _is_of(value: Pid | Ref, made: Creation) -> bool:
    return (value.started, value.node, value.bits) == (made.started, made.node, made.bits)


# Atoms that otpy itself sends. Each BEAM has them, and calls must not fail for want of one.
_NAMES = """
    $gen_call $gen_cast system alias debug ok error exit return noproc noconnection nodedown normal
    shutdown kill killed timeout badarg notsup system_limit __struct__ __exception__ message file
    line python unknown Elixir.RuntimeError discover sync join leave call rex user erlang nodes
    system_info otp_release yes get_state get_status replace_state suspend resume terminate
    change_code statistics log trace log_to_file install remove no_debug get print status running
    suspended module gen_server header data unknown_system_msg callback_failed messages_in
    messages_out no_statistics global global_name_server whereis_name register_name_external
    unregister_name set_lock del_lock
"""
_OF_PROTOCOLS: Final = frozenset(_NAMES.split()) | {""}
_ATOMS: Final = {SMALL_ATOM_UTF8, ATOM_UTF8, SMALL_ATOM_LATIN1, ATOM_LATIN1}
_WORDS_OF_PYTHON: Final = {b"true", b"false", b"nil"}  # atoms that are no ``Atom`` in Python


def _text(b: bytes, i: int) -> tuple[bytes, int]:
    """Return the text of the atom whose tag is at ``i``, in UTF-8, and the place where it ends."""
    tag = b[i]
    if tag in (SMALL_ATOM_UTF8, SMALL_ATOM_LATIN1):
        start, size = i + 2, b[i + 1]
    else:
        start, size = i + 3, _U16.unpack_from(b, i + 1)[0]
    raw = _within(b, start, start + size)
    if tag in (SMALL_ATOM_LATIN1, ATOM_LATIN1):
        raw = raw.decode("latin-1").encode()
    return raw, start + size


def _within(b: bytes, start: int, end: int) -> bytes:
    if end > len(b):
        raise BadTerm("the term is cut short")
    return b[start:end]


def _integer(b: bytes, i: int, size: int) -> tuple[int, int]:
    end = i + 1 + size
    value = int.from_bytes(_within(b, i + 1, end), "little")
    return (-value if b[i] else value), end


def _integer_term(value: int) -> bytes:
    if -0x8000_0000 <= value < 0x8000_0000:
        return b"b" + _I32.pack(value)
    bits = value.bit_length()
    if bits > MAX_BITS:
        raise Unfit(f"an int of {bits} bits; a BEAM accepts {MAX_BITS} at most")
    raw = abs(value).to_bytes((bits + 7) // 8, "little")
    size = len(raw)
    head = bytes((SMALL_BIG, size)) if size < 256 else _HEAD.pack(LARGE_BIG, size)
    return head + bytes((value < 0,)) + raw


def _atom_term(text: str) -> bytes:
    """Return the term of an atom. It is not counted, as names of nodes are not: BEAMs know them."""
    try:
        raw = text.encode()
    except UnicodeEncodeError:
        raise Unfit(f"the atom {shown(text, 80)} is not valid Unicode") from None
    if len(text) > MAX_ATOM:
        raise Unfit(f"an atom of {len(text)} characters; at most {MAX_ATOM} are allowed")
    size = len(raw)
    return (bytes((SMALL_ATOM_UTF8, size)) if size < 256 else b"v" + _U16.pack(size)) + raw


def _bytes_of(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        pass  # it may have been a binary that is not UTF-8
    try:
        return to_bytes(text)
    except UnicodeEncodeError:
        raise Unfit(f"the str {shown(text, 80)} is not valid Unicode") from None


def _put_long(out: bytearray, text: str) -> None:
    """Append a long text in steps, between which other threads can run."""
    start = len(out)
    out += _HEAD.pack(BINARY, 0)
    for at in range(0, len(text), TEXT_STEP):
        out += _bytes_of(text[at : at + TEXT_STEP])
    _HEAD.pack_into(out, start, BINARY, len(out) - start - _HEAD.size)


def _frozen(key: Any) -> Any:
    """Return a key with a hash: lists and maps in it become tuples that remember what they were."""
    kind = type_of(key)
    if kind is list or kind is FrozenList:
        return FrozenList(map(_frozen, key))
    if kind is tuple:
        return tuple(map(_frozen, key))
    if kind is dict or kind is MapPairs:
        pairs = key.items() if kind is dict else key
        return MapPairs((_frozen(inner), _frozen(value)) for inner, value in pairs)
    if kind is ImproperList:
        return ImproperList(tuple(map(_frozen, key.items)), _frozen(key.tail))
    if kind is NativeRecord:
        return msgspec.structs.replace(key, values=_frozen(key.values))
    return key


def exact(term: Any) -> Any:
    """Return a hashable value that is equal for equal terms only.

    In Python ``1`` equals ``1.0``, and an ``Atom`` the ``str`` of its text. Raises ``TypeError``
    for a term that contains an object without a hash.
    """
    found = _exact(_frozen(term))
    hash(found)
    return found


def _exact(key: Any) -> Any:
    kind = type_of(key)
    if kind is tuple or kind is FrozenList:
        return kind, *map(_exact, key)
    if kind is MapPairs:
        return kind, frozenset((_exact(inner), _exact(value)) for inner, value in key)
    if kind is ImproperList:
        return kind, *map(_exact, key.items), _exact(key.tail)
    if kind is NativeRecord:
        return msgspec.structs.replace(key, values=_exact(key.values))
    return kind, repr(key) if kind is float else key  # 0.0 and -0.0 are two keys since OTP 27


def _may_coincide(pairs: list[tuple[Any, Any]]) -> bool:
    """Return whether different keys of a dict might be the same key for a BEAM."""
    kinds = {type_of(key) for key, _ in pairs}
    if len(kinds) != 1:
        return len(kinds) > 1
    (kind,) = kinds
    if kind is str:  # two forms of one text need bytes that were no UTF-8
        return not all(key.isascii() for key, _ in pairs)
    return kind is not int and kind is not Atom


def encode(value: Any, what: str = "message") -> bytes:
    """Return the term of a value outside any node. Raises ``NotSendable``."""
    return Codec().encode(value, what)


def decode(data: bytes) -> Any:
    """Return the value of one term outside any node. Raises ``BadTerm``."""
    return Codec().decode(data)
