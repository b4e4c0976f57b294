"""The encoding of values between nodes: MessagePack with a closed table of tags. No pickle.

A container is encoded as an array whose first item is its tag; a scalar is encoded as it is.
The encoder raises an error on the sending node that names the value that cannot be sent and
the path to it. The decoder imports nothing and creates only instances of data classes whose
modules are already loaded.
"""

import datetime as dt
import decimal
import enum
import heapq
import sys
import threading
import types
import uuid
from collections.abc import Callable, Generator
from contextlib import contextmanager
from itertools import chain
from typing import Any

import msgspec

from otpy.behaviours._requests import Request
from otpy.distribution.class_code import runs_code
from otpy.distribution.fragments import join
from otpy.distribution.released_names import current_name, released_name
from otpy.runtime._current import ends_caller
from otpy.runtime.scheduler import let_others_run
from otpy.terms.atom import Atom
from otpy.terms.errors import NotSendable, OtpyError
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown, text_of
from otpy.terms.values import is_tuple, type_of

MAX_DEPTH = 200
# From this length on, bytes objects can be sent beside their container.
MIN_SEPARATE_BYTES = 64 * 1024
ITEMS_PER_STEP = 4096  # items that are encoded or read in one step, during which nothing else runs
LONG_TEXT = 4096  # characters or bytes: from this length on, a str or bytes object is encoded alone
SCALARS = (str, int, float, bool, bytes, type(None))
_SMALL = 2**63
_new: Callable[[Any], Any] = object.__new__
_plain_tuple: Any = tuple  # to a checker, items may be anything

TUPLE, LIST, DICT, SET, FROZENSET, PID, REF, BIG, NAMED, DATA, ENUM, TEXT, BYTEARRAY, PART = range(
    14
)
write = _encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode
PLAIN = frozenset(SCALARS)  # types that are packed unchanged
_LENGTHY = (str, bytes)
_SHORT = (bool, float, type(None))
_FUNCTIONS = (type, types.FunctionType, types.BuiltinFunctionType)
_known_fields: dict[type, tuple[str, ...] | None] = {}
_undeclared: dict[type, None] = {}  # classes whose instances may have attributes beside fields
Packed = str | int | float | bytes | list[Any] | dict[Any, Any] | None  # MessagePack's results
SIMPLE = frozenset((*SCALARS, Pid, Ref))  # types that msgspec encodes without ``Packing``


class DecodeError(OtpyError, ValueError):
    """The bytes are not a message of this protocol."""


class Unreadable(msgspec.Struct, frozen=True):
    """Replaces a payload that this node cannot read; ``why`` is the reason."""

    why: str


class RunsCode(Exception):
    """Reading a value would run code of its class on a thread where none may run."""


class Reader(threading.local):
    """The settings by which the current thread unpacks values."""

    parts: list[bytes] | None = None  # the separately sent bytes objects of the current value
    shared = False  # true on a thread that must not run code of users' classes


READER = Reader()


class _Unfit(Exception):
    """Raised if a value cannot be packed. ``path`` leads to that value, last step first."""

    def __init__(self, why: str, *path: str) -> None:
        super().__init__(why)
        self.why = why
        self.path = [*path]


def _opening(tag: int, count: int) -> msgspec.Raw:
    """The beginning of a packed container of ``count`` items."""
    return msgspec.Raw(array_head(count + 1) + bytes((tag,)))


def array_head(count: int) -> bytes:
    """The MessagePack header of an array of ``count`` items."""
    if count < 16:
        return bytes((0x90 | count,))
    if count < 1 << 16:
        return b"\xdc" + count.to_bytes(2, "big")
    return b"\xdd" + count.to_bytes(4, "big")


_OPENINGS = [[_opening(tag, count) for count in range(15)] for tag in range(PART + 1)]


class Packing:
    """An encoder that packs a value step by step.

    MessagePack writes an array as its length followed by its items. A value can therefore be
    encoded as a flat sequence of scalars and array headers. ``items`` holds those that are not
    encoded yet. They are encoded a few thousand at a time, because no other thread runs during
    a call of the encoder.

    With ``apart``, long bytes objects go to ``parts`` and the value refers to them by number.
    ``outward`` changes the node name in pids and references to the name that other nodes know.
    """

    # Set only when a value needs them, which is rare.
    chunks: list[bytes] | None = None
    parts: list[bytes] | None = None
    outward: Callable[[Any], Any] | None = None

    def __init__(self, apart: bool) -> None:
        self.items: list[Any] = []
        self.apart = apart

    def put(self, value: Any, depth: int = 0) -> None:
        """Append a value. Raises ``_Unfit``, and any exception of the value's own code."""
        kind = type_of(value)
        if kind in PLAIN:
            if kind is int and not -_SMALL <= value < _SMALL:
                self.items += (_OPENINGS[BIG][1], hex(value))
            elif kind in _LENGTHY and len(value) >= LONG_TEXT:
                self._put_long(value)
            else:
                self.items.append(value)
            return
        if kind is Pid or kind is Ref:
            self.items.append(value if self.outward is None else self.outward(value))
            return
        if depth > MAX_DEPTH:
            raise _Unfit(f"nested deeper than {MAX_DEPTH}, or in a circle")
        if len(self.items) >= ITEMS_PER_STEP:
            self.flush()
        _PACKERS.get(kind, _put_other)(self, value, depth + 1)

    def open(self, tag: int, count: int) -> None:
        """Begin a container; its ``count`` items follow."""
        self.items.append(_OPENINGS[tag][count] if count < 15 else _opening(tag, count))

    def _put_long(self, value: str | bytes) -> None:
        if type(value) is bytes and len(value) >= MIN_SEPARATE_BYTES and self.apart:
            if self.parts is None:
                self.parts = []
            self.open(PART, 1)
            self.items.append(len(self.parts))
            self.parts.append(value)
            return
        self.flush()
        text = type(value) is str
        data = value.encode() if isinstance(value, str) else value
        if len(data) >= 1 << 32:
            raise _Unfit(f"{len(data)} bytes in one piece")
        assert self.chunks is not None
        head = (b"\xdb" if text else b"\xc6") + len(data).to_bytes(4, "big")
        self.chunks += (head, data)

    def flush(self) -> None:
        """Encode the waiting items."""
        if self.chunks is None:
            self.chunks = []
        if count := len(self.items):
            # The bytes of a list without its header.
            data = _encode(self.items)[1 if count < 16 else 3 if count < 1 << 16 else 5 :]
            self.chunks.append(data)
            self.items.clear()
            let_others_run()

    def get(self) -> bytes:
        """The bytes of everything that was appended, without ``parts``."""
        if self.chunks is None:
            count = len(self.items)
            return _encode(self.items)[1 if count < 16 else 3 if count < 1 << 16 else 5 :]
        self.flush()
        return join(self.chunks)

    def buffers(self) -> list[bytes]:
        """The bytes of everything that was appended, followed by ``parts``."""
        return [self.get()] if self.parts is None else [self.get(), *self.parts]


def _sequence(tag: int) -> Callable[..., None]:
    openings = _OPENINGS[tag]

    def put(out: Packing, value: Any, depth: int, first: int = -1) -> None:
        """Append a list or tuple, or a slice of one that begins with item ``first``."""
        waiting = out.items
        if first < 0:
            first, value = 0, value[:]  # a copy, because another thread may change a list
            count = len(value)
            waiting.append(openings[count] if count < 15 else _opening(tag, count))
            if count > ITEMS_PER_STEP:
                for first in range(0, count, ITEMS_PER_STEP):
                    put(out, value[first : first + ITEMS_PER_STEP], depth, first)
                    out.flush()
                return
        number = 0
        try:
            for number, item in enumerate(value):  # noqa: B007 - its last value is needed below
                kind = type_of(item)
                if kind in PLAIN and (
                    -_SMALL <= item < _SMALL
                    if kind is int
                    else kind not in _LENGTHY or len(item) < LONG_TEXT
                ):
                    waiting.append(item)
                else:
                    out.put(item, depth)
        except _Unfit as error:
            error.path.append(f"[{first + number}]")
            raise

    return put


def _unordered(tag: int) -> Callable[[Packing, Any, int], None]:
    """Return the packer of a set type. It sorts members by bytes, so equal sets encode equally."""

    def put(out: Packing, value: Any, depth: int) -> None:
        members = list(value)
        out.open(tag, len(members))
        out.parts = out.parts or []
        try:
            runs = [
                sorted(
                    [_member(out, item, depth) for item in members[first : first + ITEMS_PER_STEP]]
                )
                for first in range(0, len(members), ITEMS_PER_STEP)
            ]
        except _Unfit as error:
            error.path.append("{}")
            raise
        for number, member in enumerate(heapq.merge(*runs) if len(runs) > 1 else chain(*runs), 1):
            out.items.append(msgspec.Raw(member))
            if not number % ITEMS_PER_STEP:
                out.flush()

    return put


def _member(out: Packing, item: Any, depth: int) -> bytes:
    inner = Packing(out.apart)
    inner.outward, inner.parts = out.outward, out.parts
    inner.put(item, depth)
    return inner.get()


def _put_dict(out: Packing, value: dict[Any, Any], depth: int) -> None:
    pairs = value.copy()
    out.open(DICT, 2 * len(pairs))
    add, key, place = out.items.append, None, "[{}]"
    try:
        for number, (key, item) in enumerate(pairs.items(), 1):
            place = " key {}"
            if type(key) is str and len(key) < LONG_TEXT:
                add(key)
            else:
                out.put(key, depth)
            place = "[{}]"
            if type(item) in _SHORT:
                add(item)
            else:
                out.put(item, depth)
            if not number % ITEMS_PER_STEP:
                out.flush()
    except _Unfit as error:
        named = shown(key, 40) if type(key) in PLAIN else f"a {type(key).__name__}"
        error.path.append(place.format(named))
        raise


def _offset(value: dt.datetime | dt.time) -> list[Any]:
    """The fields that follow a time's ISO text: its ``fold``, and the key or name of its zone.

    Nodes of the first release ignore them and read the time with its UTC offset only.
    """
    zone: Any = value.tzinfo
    plain: list[Any] = [value.fold] if value.fold else []
    if zone is None:
        return plain
    if type(zone) is dt.timezone:
        name = zone.tzname(None)
        unnamed = dt.timezone(zone.utcoffset(None)).tzname(None)  # such as "UTC+02:00"
        return plain if name == unnamed else [value.fold, None, name]
    zoneinfo: Any = sys.modules.get("zoneinfo")
    if zoneinfo is not None and type(zone) is zoneinfo.ZoneInfo:
        if zone.key is None:
            raise _Unfit("a time of a ZoneInfo without a key, which another node cannot find")
        return [value.fold, zone.key]
    if zone.utcoffset(None) is None:
        text = f"a time of the zone {shown(zone):.80}, which others do not know"
        raise _Unfit(f"{text}; use zoneinfo")
    return plain  # a fixed offset, which the text contains


def _zoned(kind: Any) -> Callable[..., Any]:
    def parse(text: str, fold: int = 0, key: str | None = None, name: str | None = None) -> Any:
        value = kind.fromisoformat(text)
        if key is not None:
            from zoneinfo import ZoneInfo  # slow to import and rarely needed

            return value.replace(tzinfo=ZoneInfo(key), fold=fold)
        if name is not None:
            return value.replace(tzinfo=dt.timezone(value.utcoffset(), name), fold=fold)
        return value.replace(fold=fold) if fold else value

    return parse


def _timedelta(text: str) -> dt.timedelta:
    return dt.timedelta(*map(int, text.split()))


_TEXTS: dict[type, tuple[str, Callable[[Any], str], Callable[..., Any]]] = {
    dt.datetime: ("datetime", dt.datetime.isoformat, _zoned(dt.datetime)),
    dt.date: ("date", dt.date.isoformat, dt.date.fromisoformat),
    dt.time: ("time", dt.time.isoformat, _zoned(dt.time)),
    dt.timedelta: (
        "timedelta",
        lambda value: f"{value.days} {value.seconds} {value.microseconds}",
        _timedelta,
    ),
    decimal.Decimal: ("decimal", str, decimal.Decimal),
    uuid.UUID: ("uuid", str, uuid.UUID),
    complex: ("complex", repr, complex),
}
_FROM_TEXT = {name: parse for name, _, parse in _TEXTS.values()}


def _put_text(out: Packing, value: Any, depth: int) -> None:
    kind = type_of(value)
    name, show, _ = _TEXTS[kind]
    more = _offset(value) if kind is dt.datetime or kind is dt.time else []
    out.open(TEXT, 2 + len(more))
    out.items += (name, show(value), *more)


def _is_class_method(value: Any) -> bool:
    return isinstance(value, types.MethodType) and isinstance(value.__self__, type)


def _named(value: Any) -> str:
    module, name = value.__module__, value.__qualname__
    if isinstance(value, types.MethodType):  # a class method, which is named by its class
        owner: Any = value.__self__
        module, name = owner.__module__, f"{owner.__qualname__}.{value.__name__}"
    found = _find(module, name)
    if found is not value and type(value) is types.FunctionType:
        value = getattr(value, "travels_as", {}).get(value, value)  # see ``waits_as``
    if "<" in name or not (found is value or (_is_class_method(value) and found == value)):
        raise _Unfit(f"{shown(value)} cannot be named from another node; move it to a module")
    if module == "__main__":
        spec = getattr(sys.modules.get("__main__"), "__spec__", None)
        module = spec.name.removesuffix(".__main__") if spec is not None else module
    return ":".join(released_name(module, name))


def _put_other(out: Packing, value: Any, depth: int) -> None:
    kind = type_of(value)
    if isinstance(value, _FUNCTIONS) or _is_class_method(value):
        out.open(NAMED, 1)
        out.items.append(_named(value))
        return
    if isinstance(value, enum.Enum):
        out.open(ENUM, 2)
        out.items.append(_named(kind))
        if value.name in kind.__members__:
            out.items.append(value.name)
        else:  # a combination of flags has no name
            out.put((value.value,), depth)
        return
    names = _fields(kind)
    if names is None:
        raise _Unfit(
            f"a {kind.__module__}.{kind.__qualname__} cannot be sent to another node; send plain "
            "values, dataclasses, msgspec Structs, enums or NamedTuples"
        )
    if kind in _undeclared:
        for name in getattr(value, "__dict__", ()):
            if name not in names:
                text = f"no field of {kind.__module__}.{kind.__qualname__}; make that a dataclass"
                raise _Unfit(text, f".{name}")
    out.open(DATA, 1 + len(names))
    out.items.append(_named(kind))
    for name in names:
        try:
            item = getattr(value, name)
        except AttributeError:
            raise _Unfit("the field has no value", f".{name}") from None
        try:
            out.put(item, depth)
        except _Unfit as error:
            error.path.append(f".{name}")
            raise


def _fields(kind: type[Any]) -> tuple[str, ...] | None:
    """The field names of a data class; None for any other class."""
    if kind in _known_fields:
        return _known_fields[kind]
    names: tuple[str, ...] | None = None
    named: Any = getattr(kind, "_fields", None)
    new: Any = kind.__new__
    if issubclass(kind, msgspec.Struct):
        names = kind.__struct_fields__
    elif hasattr(kind, "__dataclass_fields__"):
        from dataclasses import fields  # takes long to import; here the program has done it

        # A dataclass that is also an exception or a list holds more than its fields.
        if new is object.__new__:
            names = tuple(field.name for field in fields(kind))
            if "__dataclass_fields__" not in kind.__dict__:
                _undeclared[kind] = None
    elif issubclass(kind, tuple) and named is not None:
        names = tuple(named)
    elif issubclass(kind, Request) and new is object.__new__:
        names = ()  # a request without fields
        _undeclared[kind] = None
    _known_fields[kind] = names
    return names


def _put_bytearray(out: Packing, value: bytearray, depth: int) -> None:
    out.open(BYTEARRAY, 1)
    out.put(bytes(value), depth)


def _put_atom(out: Packing, value: Atom, depth: int) -> None:
    """Append an atom of a BEAM as its text, because older nodes do not know the class."""
    out.put(str(value), depth)


_PACKERS: dict[type, Callable[[Packing, Any, int], None]] = {
    Atom: _put_atom,
    tuple: _sequence(TUPLE),
    list: _sequence(LIST),
    set: _unordered(SET),
    frozenset: _unordered(FROZENSET),
    dict: _put_dict,
    bytearray: _put_bytearray,
    **dict.fromkeys(_TEXTS, _put_text),
}


# Decoding.


def _find(module: str, qualname: str) -> Any:
    """Look up a qualified name in the loaded modules; None if it does not exist."""
    found: Any = sys.modules.get(module)
    for part in qualname.split("."):
        owner, found = (
            found,
            getattr(found, "__dict__", {}).get(part) if found is not None else None,
        )
        if found is None and isinstance(owner, type):
            inherited = (base.__dict__[part] for base in owner.__mro__ if part in base.__dict__)
            found = next(inherited, None)
            if not isinstance(found, classmethod):
                return None
        if isinstance(found, staticmethod):
            return None
        if isinstance(found, classmethod):
            found = getattr(owner, part) if isinstance(owner, type) else None
    return found


def _loaded(text: Any) -> Any:
    if not isinstance(text, str) or text.count(":") != 1:
        raise DecodeError(f"{shown(text):.80} is not a qualified name")
    module, qualname = current_name(*text.split(":"))
    found = _find(module, qualname)
    main = sys.modules.get("__main__")
    spec = getattr(main, "__spec__", None)
    if found is None and spec is not None and spec.name.removesuffix(".__main__") == module:
        found = _find("__main__", qualname)
    if found is None:
        raise DecodeError(f"{text} is not loaded on this node; import its module here as well")
    return found


def _unpack(value: Packed) -> Any:
    if type(value) is not list:
        if type(value) in PLAIN:
            return value
        raise DecodeError(f"a {type(value).__name__} stands where no such value may")
    tag = value[0]
    if tag == PID:
        return Pid(value[1], value[2], value[3], value[4])
    if tag == REF:
        return Ref(*value[1:])
    # Items of a list are ``Packed``, too, but ``type(...) is`` makes a type checker forget that.
    items = [
        item if type(item) in PLAIN else _unpack(item)  # pyright: ignore[reportUnknownArgumentType]
        for item in value[1:]
    ]
    return tuple(items) if tag == TUPLE else BUILDERS[tag](items)


def _made_dict(items: list[Any]) -> dict[Any, Any]:
    return dict(zip(items[::2], items[1::2], strict=True))


def _made_named(items: list[Any]) -> Any:
    (text,) = items
    found = _loaded(text)
    if not (isinstance(found, _FUNCTIONS) or _is_class_method(found)):
        raise DecodeError(f"{text} is neither a class nor a function")
    return found


def _made_data(items: list[Any]) -> Any:
    text = items.pop(0)
    kind = _loaded(text)
    names = _fields(kind) if isinstance(kind, type) else None
    if names is None:
        raise DecodeError(f"{text} is not a data class")
    if len(names) != len(items):
        raise DecodeError(f"{text} has {len(names)} fields here and {len(items)} there")
    if READER.shared and runs_code(kind):
        raise RunsCode
    if issubclass(kind, tuple):
        return _plain_tuple.__new__(kind, items)  # the class's own __new__ ran on the sending node
    if issubclass(kind, msgspec.Struct):
        return kind(**dict(zip(names, items, strict=True)))
    made = _new(kind)
    for name, item in zip(names, items, strict=True):
        object.__setattr__(made, name, item)
    return made


def _made_enum(items: list[Any]) -> Any:
    text, member = items
    kind = _loaded(text)
    if not (isinstance(kind, type) and issubclass(kind, enum.Enum)):
        raise DecodeError(f"{text} is not an enum")
    if READER.shared and runs_code(kind):
        raise RunsCode
    if is_tuple(member):
        if not issubclass(kind, enum.Flag):
            raise DecodeError(f"{text} is not a flag")
        (bits,) = member
        return kind(bits)
    return kind[member]


def _made_part(items: list[Any]) -> bytes:
    parts, number = READER.parts, items[0]
    if parts is None or type(number) is not int or not 0 <= number < len(parts):
        raise DecodeError(f"a part {shown(number):.40} that did not come")
    return parts[number]


def _made_text(items: list[Any]) -> Any:
    name, *text = items
    return _FROM_TEXT[name](*text)


# By tag: the function that makes a value from the items after the tag.
BUILDERS: dict[int, Callable[[list[Any]], Any]] = {
    TUPLE: tuple,
    LIST: lambda items: items,
    DICT: _made_dict,
    SET: set,
    FROZENSET: frozenset,
    PID: lambda items: Pid(*items),
    REF: lambda items: Ref(*items),
    BIG: lambda items: int(items[0], 16),
    NAMED: _made_named,
    DATA: _made_data,
    ENUM: _made_enum,
    TEXT: _made_text,
    BYTEARRAY: lambda items: bytearray(items[0]),
    PART: _made_part,
}


def function_text(function: Any, what: str = "function") -> str:
    """``module:qualname``, the name of a function on every node. Raises ``NotSendable``."""
    try:
        return _named(function)
    except _Unfit as error:
        raise NotSendable(what, error.why) from None


def function_of(text: str) -> Callable[..., Any]:
    """The function named ``module:qualname``. Raises ``DecodeError`` if it is not loaded here."""
    found: Callable[..., Any] = _made_named([text])
    return found


def refusal(what: str, error: BaseException) -> NotSendable:
    """The ``NotSendable`` to raise when packing a value raised ``error``.

    ``error`` may be any exception, because packing runs code of the value, such as a property.
    All are converted, because callers that pack an exit reason expect only ``NotSendable``.
    """
    if isinstance(error, _Unfit):
        return NotSendable("".join((what, *reversed(error.path)))[:200], error.why)
    if isinstance(error, UnicodeEncodeError):
        return NotSendable(what, f"a str that is not valid Unicode: {error}")
    return NotSendable(what, f"{type(error).__name__}: {text_of(error)}")


def encode(value: Any, what: str = "message") -> bytes:
    """The bytes of a value. Raises ``NotSendable`` with the path to a part that cannot be sent."""
    if type(value) in SIMPLE:
        try:
            return write(value)
        except (OverflowError, UnicodeEncodeError):
            pass  # an int of more than 64 bits, or text that cannot be sent
    out = Packing(apart=False)
    try:
        out.put(value)
        return out.get()
    except BaseException as error:
        if ends_caller(error):
            raise
        raise refusal(what, error) from None


def encode_released(value: Any, what: str = "message") -> bytes:
    """The bytes of a value in the form that earlier releases read: fields by position."""
    return encode(value, what)


def encode_key(value: Any, what: str = "key") -> bytes:
    """The bytes by which all nodes and releases identify a key."""
    return encode(value, what)


def encode_apart(value: Any, what: str = "message") -> list[bytes]:
    """The bytes of a value, followed by the long bytes objects in it. Raises ``NotSendable``."""
    out = Packing(apart=True)
    try:
        out.put(value)
        return out.buffers()
    except BaseException as error:
        if ends_caller(error):
            raise
        raise refusal(what, error) from None


@contextmanager
def with_parts(parts: list[bytes]) -> Generator[None, None, None]:
    """Provide the separately sent bytes objects of the values that the ``with`` block unpacks."""
    before, READER.parts = READER.parts, parts
    try:
        yield
    finally:
        READER.parts = before


def decoding(work: Callable[[Any], Any], data: Any) -> Any:
    """Return ``work(data)``. Any failure is raised as a ``DecodeError``."""
    try:
        return work(data)
    except DecodeError:
        raise
    except BaseException as error:  # hostile bytes or the value's code may break anything
        if ends_caller(error):
            raise
        raise DecodeError(why_unreadable(error)) from None


def decode(data: bytes) -> Any:
    """The value that the bytes encode. Raises ``DecodeError``."""
    try:
        value = _decode(data)
    except Exception as error:  # noqa: BLE001 - hostile bytes may break anything
        raise DecodeError(why_unreadable(error)) from None
    return value if type(value) in PLAIN else decoding(_unpack, value)


def open_payload(packed: Any) -> Any:
    """Unpack the payload of a signal.

    A payload that cannot be read here, for example because its class is not loaded, becomes an
    ``Unreadable``, so that it affects only that signal. Raises ``RunsCode`` on a shared thread.
    """
    try:
        return _unpack(packed)
    except RunsCode:
        raise
    except BaseException as error:  # hostile bytes or the value's code may break anything
        if ends_caller(error):
            raise
        return Unreadable(why_unreadable(error))


def why_unreadable(error: BaseException) -> str:
    """The reason why bytes cannot be read, as text."""
    if isinstance(error, DecodeError):
        return str(error)
    if isinstance(error, MemoryError):
        return "no memory for it"
    return f"malformed message: {type(error).__name__}: {text_of(error)}"


__all__ = [
    "BUILDERS",
    "ITEMS_PER_STEP",
    "MIN_SEPARATE_BYTES",
    "PLAIN",
    "READER",
    "SIMPLE",
    "DecodeError",
    "Packing",
    "RunsCode",
    "Unreadable",
    "array_head",
    "decode",
    "decoding",
    "encode",
    "encode_apart",
    "encode_key",
    "encode_released",
    "function_of",
    "function_text",
    "open_payload",
    "refusal",
    "why_unreadable",
    "with_parts",
    "write",
]
