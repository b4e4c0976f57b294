"""Packing a value in steps, between which other threads and green processes run.

A list or dict of many items is packed in slices, and each slice by the first of these that fits:

1. If it holds only scalars, lists and dicts, msgspec encodes it in one call (``NATIVE``).
2. If its items are instances of one class, it becomes a list for each field (``ROWS``).
3. Otherwise its items are packed one by one.

The first two do not visit the items one by one in Python, neither here nor at the reader.
"""

import builtins
import enum
import heapq
import types
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from operator import length_hint
from typing import Any

import msgspec

from otpy._distribution.codec import format as tags
from otpy._distribution.codec._missing import Missing, Unread
from otpy._distribution.codec.arrays import array_items, is_array
from otpy._distribution.codec.format import (
    ITEMS_PER_STEP,
    MAX_DEPTH,
    MIN_SEPARATE_BYTES,
    PLAIN,
    RECORD,
    Buffer,
    Form,
    Unfit,
    array_head,
    write,
)
from otpy._distribution.codec.layouts import LAYOUTS, Layout, layout_of
from otpy._distribution.codec.matching import positions_of
from otpy._distribution.codec.naming import LateModule, is_named, module_name, names_of, oldest
from otpy._distribution.codec.text_values import TEXTS, text_items
from otpy._distribution.fragments import copied, join
from otpy._runtime.scheduler import yield_if_user_green
from otpy._system.frozen_time import frozen_classes, unfrozen
from otpy.terms.atom import Atom
from otpy.terms.errors import OtpyError, ProcessExit
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import class_name
from otpy.terms.released_names import stable_module
from otpy.terms.texts import shown, text_of
from otpy.terms.values import type_of

LONG_TEXT = 4096  # characters or bytes: from this length on, a str or bytes object is encoded alone
MANY = 8  # items from which a list or dict is packed in slices
SLICE = 512  # items of a slice
MAX_SLICED_DEPTH = 24  # deeper containers are packed item by item, which needs less of the stack
MAX_NATIVE_ITEMS = 1 << 15  # items inside the items of one slice
MAX_NATIVE_LENGTH = 1 << 20  # these items and all characters
MAX_HASHED_LENGTH = 1 << 15  # the same in ``Form.HASHED``, where it must never change
MAX_DEFAULT_BYTES = 200  # a longer default is not recorded in a shape
MAX_COPIES = 16  # copies of an attribute within three others; a mesh has countless paths to it
UNKNOWN_TYPE_ADVICE = (
    "send plain values or data classes, or give its conversions to otpy.register_type"
)
ATTRIBUTE_ADVICE = (
    ". An attribute is sent even if it is not a field. If each copy can create its own, as with a "
    "lock, make it a functools.cached_property"
)
_SMALL = 2**63
_LENGTHY = (str, bytes)
_NATIVE = PLAIN | {list, dict}
_MESSAGE, _STORED, _HASHED, _RELEASED = Form.MESSAGE, Form.STORED, Form.HASHED, Form.RELEASED
Packer = Callable[["Packing", Any, int], None]


def _opening(tag: int, count: int) -> msgspec.Raw:
    return msgspec.Raw(array_head(count + 1) + bytes((tag,)))


_OPENINGS = [[_opening(tag, count) for count in range(15)] for tag in range(tags.BLANK + 1)]
_RECORDS = _OPENINGS[RECORD]


class Packing:
    """An encoder that packs a value step by step.

    MessagePack writes an array as its length followed by its items. A value can therefore be
    encoded as a flat sequence of scalars and array headers. ``items`` holds those that are not
    encoded yet. They are encoded a few thousand at a time, because no other thread runs during
    a call of the encoder.

    With ``apart``, long buffers go to ``parts`` and the value refers to them by number.
    ``outward`` changes the node name in pids and references to the name that other nodes know.
    """

    # Set only when a value needs them, which is rare.
    chunks: list[bytes] | None = None
    parts: list[Buffer] | None = None
    shapes: dict[bytes, int] | None = None  # the numbers of those that have been written out
    outward: Callable[[Any], Any] | None = None
    reason = False  # true for an exit reason, which may name a registry that cannot be sent
    is_sort_key = False  # true if the bytes only order the members of a set, and may be incomplete
    sliced = 0  # items of the slices since the last step
    shared: frozenset[int] | set[int] = frozenset()  # ids of objects that ``put`` must see
    with_attributes = True
    has_attributes = False  # true once one has been met
    owners: tuple[int, ...] = ()  # ids of the instances whose attributes lead here
    copies: dict[tuple[str, int], tuple[int, Any]] | None = None  # attributes, by name and id

    def __init__(self, form: Form, apart: bool = False) -> None:
        self.items: list[Any] = []
        self.form = form
        self.by_name = form is _MESSAGE or form is _STORED or form is _HASHED
        self.apart = apart
        self.is_whole = form is _MESSAGE  # true if no attribute may be left behind

    def put(self, value: Any, depth: int = 0) -> None:
        """Append a value. Raises ``Unfit``, and any exception of the value's own code."""
        kind = type_of(value)
        if kind in PLAIN:
            if kind is int and not -_SMALL <= value < _SMALL:
                self.items += (_OPENINGS[tags.BIG][1], hex(value))
            elif kind in _LENGTHY and len(value) >= LONG_TEXT:
                self.put_long(value)
            else:
                self.items.append(value)
            return
        if kind is Pid or kind is Ref:
            self.items.append(value if self.outward is None else self.outward(value))
            return
        if depth > MAX_DEPTH:
            raise Unfit(f"nested deeper than {MAX_DEPTH}, or in a circle")
        if len(self.items) >= ITEMS_PER_STEP:
            self.flush()
        _PACKERS.get(kind, _put_other)(self, value, depth + 1)

    def open(self, tag: int, count: int) -> None:
        """Begin a container; its ``count`` items follow."""
        self.items.append(_OPENINGS[tag][count] if count < 15 else _opening(tag, count))

    def open_new(self, tag: int, count: int, value: Any) -> None:
        """Begin a container for a kind of value that version 1 of the encoding lacks."""
        if self.form is _RELEASED:
            raise _too_new(value)
        self.open(tag, count)

    def put_long(self, value: str | Buffer) -> None:
        if not isinstance(value, str) and len(value) >= MIN_SEPARATE_BYTES and self.apart:
            if self.parts is None:
                self.parts = []
            self.open(tags.PART, 1)
            self.items.append(len(self.parts))
            self.parts.append(value)
            return
        self.flush()
        data = value.encode() if isinstance(value, str) else value
        if isinstance(data, memoryview):
            data = copied(data)
        if len(data) >= 1 << 32:
            raise Unfit(f"{len(data)} bytes in one piece")
        assert self.chunks is not None
        head = (b"\xdb" if isinstance(value, str) else b"\xc6") + len(data).to_bytes(4, "big")
        self.chunks += (head, data)

    def put_attribute(self, owner: Any, name: str, value: Any, depth: int) -> None:
        """Append the name and value of an attribute, or raise and append nothing."""
        copies = self.copies = self.copies or {}
        key = name, id(value)
        count, _ = copies.get(key, (0, None))  # the value is kept, so that its id is not reused
        if count >= MAX_COPIES:
            raise Unfit("it cannot be sent, or too many other attributes lead to it")
        inner = Packing(self.form, self.apart)
        inner.outward, inner.owners, inner.copies = self.outward, (*self.owners, id(owner)), copies
        inner.is_whole = self.is_whole and not (self.reason or isinstance(owner, BaseException))
        inner.parts, inner.shapes = self.parts and [*self.parts], {**(self.shapes or {})}
        copies[key] = MAX_COPIES, value  # this remains after a failure, which is not repeated
        _put_items(inner, (name, value), depth)
        self.items.append(msgspec.Raw(inner.get()))
        self.parts, self.shapes = inner.parts, inner.shapes
        copies[key] = count + (len(self.owners) >= 3 and inner.has_attributes), value

    def name(self, value: Any) -> str:
        """The name of a class or function, with its former names if the form has room for them."""
        names = names_of(value)
        return names if self.by_name else oldest(names)

    def shape(self, layout: Layout, attributes: bool = False) -> bytes | int:
        """The shape of a class, or its number if it has been written out."""
        options = self.form is _STORED or self.form is _HASHED, attributes
        shape = layout.shapes.get(options) or shape_of(layout, *options)
        return shape if self.shapes is None else self.shapes.get(shape, shape)

    def written(self, shape: bytes | int) -> None:
        """Note that an instance with this shape is complete, so that later ones have its number."""
        if isinstance(shape, bytes):
            if self.shapes is None:
                self.shapes = {}
            self.shapes.setdefault(shape, len(self.shapes))

    def key_of(self, value: Any, depth: int) -> bytes:
        """The bytes of a value by position, whatever has been packed before it."""
        kind = type_of(value)
        if (kind is str and len(value) < LONG_TEXT) or (kind is int and -_SMALL <= value < _SMALL):
            return write(value)  # the usual members of a large set
        inner = Packing(Form.KEY if self.by_name else self.form)
        inner.outward, inner.reason = self.outward, self.reason
        inner.is_sort_key = self.by_name or self.is_sort_key
        inner.put(value, depth)
        return inner.get()

    def spend(self, count: int) -> None:
        self.sliced += count
        if self.sliced >= ITEMS_PER_STEP:
            self.flush()

    def flush(self) -> None:
        if self.chunks is None:
            self.chunks = []
        self.sliced = 0
        if count := len(self.items):
            # The bytes of a list without its header.
            data = write(self.items)[1 if count < 16 else 3 if count < 1 << 16 else 5 :]
            self.chunks.append(data)
            self.items.clear()
            yield_if_user_green()

    def get(self) -> bytes:
        """The bytes of everything that was appended, without ``parts``."""
        if self.chunks is None:
            count = len(self.items)
            return write(self.items)[1 if count < 16 else 3 if count < 1 << 16 else 5 :]
        self.flush()
        return join(self.chunks)

    def take(self) -> bytes:
        """Do as ``get``, and begin anew."""
        data = self.get()
        self.items, self.chunks = [], None
        return data


def _too_new(value: Any) -> Unfit:
    return Unfit(
        f"a {class_name(type_of(value))} cannot be stored in the name of a lease, nor by a Raft "
        "cluster that still has format 1; use plain values or data classes"
    )


# Lists and tuples.


def _put_items(
    out: Packing, items: Sequence[Any], depth: int, places: Sequence[Any] | None = None
) -> None:
    """Append values one by one. ``places`` has their indexes or field names, for an error."""
    waiting, number = out.items, 0
    try:
        for item in items:
            kind = type_of(item)
            if kind in PLAIN and (
                -_SMALL <= item < _SMALL
                if kind is int
                else kind not in _LENGTHY or len(item) < LONG_TEXT
            ):
                waiting.append(item)
            else:
                out.put(item, depth)
            number += 1
    except Unfit as error:
        place = number if places is None else places[number]
        error.path.append(f".{place}" if isinstance(place, str) else f"[{place}]")
        raise


def _put_sequence(out: Packing, value: Sequence[Any], depth: int, tag: int = tags.TUPLE) -> None:
    count = len(value)
    out.items.append(_OPENINGS[tag][count] if count < 15 else _opening(tag, count))
    if count <= ITEMS_PER_STEP:
        _put_items(out, value, depth)
        return
    for first in range(0, count, ITEMS_PER_STEP):
        _put_items(out, value[first : first + ITEMS_PER_STEP], depth, range(first, count))
        out.flush()


def _put_list(out: Packing, value: list[Any], depth: int) -> None:
    items = value[:]  # a copy, because another thread may change the list
    if not items:
        out.items.append(_OPENINGS[tags.LIST][0])
        return
    if len(items) < MANY or not out.by_name or depth > MAX_SLICED_DEPTH:
        _put_sequence(out, items, depth, tags.LIST)
        return
    if len(items) > SLICE:
        out.open(tags.JOINED, -(-len(items) // SLICE))
    for first in range(0, len(items), SLICE):
        piece = items[first : first + SLICE]
        try:
            _put_slice(out, piece, depth)
        except Unfit:
            _find_unfit(out, ((f"[{n}]", item) for n, item in enumerate(piece, first)), depth)
            raise


def _find_unfit(out: Packing, values: Iterable[tuple[str, Any]], depth: int) -> None:
    """Raise the error of a slice again, with the path that packing item by item gives."""
    for place, value in values:
        try:
            out.key_of(value, depth)
        except Unfit as error:
            error.path.append(place)
            raise error from None


def _put_slice(out: Packing, items: list[Any], depth: int) -> None:
    kinds = set(map(type_of, items))
    if depth <= MAX_SLICED_DEPTH and (data := _native(out, items, kinds)):
        out.items += (_OPENINGS[tags.NATIVE][1], data)
    elif depth > MAX_SLICED_DEPTH or len(kinds) > 1 or not _put_rows(out, items, depth):
        _put_sequence(out, items, depth, tags.LIST)


def _native(out: Packing, items: list[Any], kinds: set[type]) -> bytes | None:
    """Return a slice as plain MessagePack; None unless it reads back the same.

    msgspec would write a tuple as a list, and an enum as its value. So the exact type of every
    value is checked first, one level of the tree at a time.
    """
    max_length = MAX_HASHED_LENGTH if out.form is _HASHED else MAX_NATIVE_LENGTH
    level, length, count = items, 0, 0
    for _ in range(MAX_SLICED_DEPTH):
        if not kinds <= _NATIVE:
            return None
        count += len(level)
        if not kinds.isdisjoint(_HAVE_LENGTH):
            length += sum(map(len if kinds <= _HAVE_LENGTH else length_hint, level))
        if length > max_length:
            return None
        if kinds <= PLAIN:
            break
        lists, dicts = _of_type(list, level, kinds), _of_type(dict, level, kinds)
        if out.shared and not out.shared.isdisjoint(map(id, chain(lists, dicts))):
            return None
        if count - len(items) + sum(map(len, chain(lists, dicts))) > MAX_NATIVE_ITEMS:
            return None
        if not PLAIN.issuperset(map(type_of, chain.from_iterable(dicts))):
            return None
        level = [*chain.from_iterable(chain(lists, map(_values_of, dicts)))]
        kinds = set(map(type_of, level))
    else:
        return None
    try:
        data = write(items)
    except OverflowError, UnicodeEncodeError:
        return None  # an int of more than 64 bits, or text that cannot be sent
    out.spend(count + (length >> 6))
    return data


_HAVE_LENGTH = frozenset((str, bytes, list, dict))
_values_of: Callable[[Any], Iterable[Any]] = dict.values  # pyright: ignore[reportUnknownVariableType, reportUnknownMemberType]


def _of_type(kind: type, values: list[Any], kinds: set[type]) -> list[Any]:
    if kind not in kinds:
        return []
    return values if len(kinds) == 1 else [value for value in values if type_of(value) is kind]


def _put_rows(out: Packing, items: list[Any], depth: int) -> bool:
    """Append instances of one class field by field; return False if fields do not suffice."""
    kind = type_of(items[0])
    if out.shared and not out.shared.isdisjoint(map(id, items)):
        return False
    shape = attributes = None
    if kind is tuple:
        if not 0 < len(items[0]) <= len(items) or len(set(map(len, items))) > 1:
            return False
        columns = [[*one] for one in zip(*items, strict=True)]
    else:
        layout = None if kind is Pid or kind is Ref else layout_of(kind)
        if layout is None or issubclass(kind, enum.Enum) or not layout.names or layout.newer:
            return False
        if out.with_attributes and layout.attributes.in_any(items):
            attributes = _native(out, [*map(layout.attributes.of, items)], {dict})
            if not attributes:
                return False
        shape = out.shape(layout, bool(attributes))
        try:
            columns = layout.columns(items)
        except AttributeError, KeyError:
            return False  # packing one by one names the field
    out.open(tags.ROWS, 1 + len(columns) + bool(attributes))
    out.items.append(shape)
    for column in columns:
        _put_slice(out, column, depth + 1)
    if attributes:
        out.items += (_OPENINGS[tags.NATIVE][2], write([None] * len(items)), attributes)
        out.has_attributes = True
    if shape is not None:
        out.written(shape)
    return True


# Dicts, sets and other collections.


def _put_dict(out: Packing, value: dict[Any, Any], depth: int) -> None:
    pairs = value.copy()
    if len(pairs) >= MANY and out.by_name and depth <= MAX_SLICED_DEPTH:
        _put_pairs(out, [*pairs], [*pairs.values()], depth)
        return
    out.open(tags.DICT, 2 * len(pairs))
    add, key, at_key = out.items.append, None, False
    try:
        for number, (key, item) in enumerate(pairs.items(), 1):
            if type(key) is str and len(key) < LONG_TEXT:
                add(key)
            else:
                at_key = True
                out.put(key, depth)
                at_key = False
            kind = type_of(item)
            if kind in PLAIN and (
                -_SMALL <= item < _SMALL
                if kind is int
                else kind not in _LENGTHY or len(item) < LONG_TEXT
            ):
                add(item)
            else:
                out.put(item, depth)
            if not number % ITEMS_PER_STEP:
                out.flush()
    except Unfit as error:
        error.path.append(_place(key, at_key))
        raise


def _place(key: Any, at_key: bool) -> str:
    named = shown(key, 40) if type(key) in PLAIN else f"a {type(key).__name__}"
    return f" key {named}" if at_key else f"[{named}]"


def _put_pairs(out: Packing, keys: list[Any], values: list[Any], depth: int) -> None:
    if len(keys) > SLICE:
        out.open(tags.JOINED, -(-len(keys) // SLICE))
    for first in range(0, len(keys), SLICE):
        some_keys, some_values = keys[first : first + SLICE], values[first : first + SLICE]
        out.open(tags.PAIRS, 2)
        try:
            _put_slice(out, some_keys, depth)
            _put_slice(out, some_values, depth)
        except Unfit:
            _find_unfit(out, ((_place(key, True), key) for key in some_keys), depth)
            places = (_place(key, False) for key in some_keys)
            _find_unfit(out, zip(places, some_values, strict=True), depth)
            raise


def _put_set(out: Packing, value: Any, depth: int) -> None:
    """Append a set with its members sorted by their bytes, so that equal sets encode equally."""
    members = list(value)
    out.open(tags.SET if type(value) is set else tags.FROZENSET, len(members))
    try:
        runs: list[list[tuple[bytes, int]]] = []
        for first in range(0, len(members), ITEMS_PER_STEP):
            some = enumerate(members[first : first + ITEMS_PER_STEP], first)
            runs.append(sorted([(out.key_of(item, depth), at) for at, item in some]))
        merged = heapq.merge(*runs) if len(runs) > 1 else chain(*runs)
        for number, (data, at) in enumerate(merged, 1):
            if out.by_name:
                out.put(members[at], depth)
            else:
                out.items.append(msgspec.Raw(data))
            if not number % ITEMS_PER_STEP:
                out.flush()
    except Unfit as error:
        error.path.append("{}")
        raise


_FROZENDICT: Any = getattr(builtins, "frozendict", None)  # since Python 3.15
COLLECTIONS: dict[str, Any] = {
    kind.__name__: kind
    for kind in (deque, Counter, OrderedDict, defaultdict, _FROZENDICT)
    if kind is not None
}


def _put_collection(out: Packing, value: Any, depth: int) -> None:
    kind = type_of(value)
    out.open_new(tags.COLLECTION, 3, value)
    out.items.append(kind.__name__)
    if kind is deque:
        _put_list(out, list(value), depth)
        out.items.append(value.maxlen)
        return
    _put_dict(out, dict(value.items()), depth)
    _put_items(out, [getattr(value, "default_factory", None)], depth, ["default_factory"])


# Instances of data classes.


def shape_of(layout: Layout, with_defaults: bool, attributes: bool) -> bytes:
    """The bytes that name a class and its fields. Raises ``Unfit``.

    With the defaults, a reader that lacks a field can tell whether dropping it loses anything.
    """
    renamed = layout.changes.renamed
    fields = ["|".join((name, *renamed.get(name, ()))) for name in layout.names]
    defaults = {
        name: data
        for name in (layout.names if with_defaults else ())
        if (data := _default_key(layout, name)) is not None and len(data) <= MAX_DEFAULT_BYTES
    }
    if attributes:
        fields.append(tags.ATTRIBUTES)
        defaults |= {tags.ATTRIBUTES: tags.NIL} if with_defaults and not layout.open else {}
    shape = layout.shapes[with_defaults, attributes] = write((layout.text, fields, defaults))
    return shape


def key_or_none(value: Any) -> bytes | None:
    """The bytes of a value as a key; None if it cannot be packed."""
    try:
        return Packing(Form.KEY).key_of(value, 0)
    except Unfit, UnicodeEncodeError:
        return None


def _default_key(layout: Layout, name: str) -> bytes | None:
    default = layout.defaults.get(name)
    return key_or_none(default.make({})) if default is not None and default.fixed else None


def _put_record(out: Packing, value: Any, depth: int) -> None:
    layout = LAYOUTS[type_of(value)]
    try:
        values = layout.values(value)
    except AttributeError, KeyError:
        for name in layout.names:
            if name.isidentifier() and not hasattr(value, name):
                raise Unfit("the field has no value", f".{name}") from None
        raise
    attributes = layout.attributes.of(value)
    if not out.by_name:
        if layout.open and not out.is_sort_key:
            _refuse_attributes(layout, value, attributes)
        _put_by_position(out, layout, value, values, depth)
        return
    more = bool(attributes) and out.with_attributes
    if more and id(value) in out.owners:
        raise Unfit("it leads back to its instance")
    shape, count = out.shape(layout, more), 1 + len(values) + more
    out.items += (_RECORDS[count] if count < 15 else _opening(RECORD, count), shape)
    _put_items(out, values, depth, layout.names)
    if more:
        _put_attributes(out, layout, value, attributes, depth + 1)
    if depth > 1:  # else nothing follows
        out.written(shape)


def _put_attributes(
    out: Packing, layout: Layout, owner: Any, attributes: dict[str, Any], depth: int
) -> None:
    out.open(tags.NATIVE, 1 + 2 * len(attributes))
    out.items.append(tags.NIL)
    out.has_attributes = True
    for name, value in attributes.items():
        if type(value) in PLAIN and (type(value) is not str or value.isascii()):
            _put_items(out, (name, value), depth)  # this cannot fail
            continue
        try:
            out.put_attribute(owner, name, value, depth)
        except Exception as error:  # noqa: BLE001 - the value's code may raise anything
            if not _is_made_by_setter(layout, owner, name):
                if out.is_whole and not (out.reason or layout.attributes.may_leave(name)):
                    raise _unfit_attribute(name, error) from None
                layout.attributes.leave(name, error)
            out.items += (None, None)


def _is_made_by_setter(layout: Layout, owner: Any, name: str) -> bool:
    setters = layout.attributes.setters
    return bool(setters) and name in layout.set_by_setters(lambda field: getattr(owner, field))


def _unfit_attribute(name: str, error: Exception) -> Unfit:
    why = error.why if isinstance(error, Unfit) else text_of(error)
    return Unfit(why.removesuffix(ATTRIBUTE_ADVICE) + ATTRIBUTE_ADVICE, f".{name}")


def _refuse_attributes(layout: Layout, value: Any, attributes: Iterable[str]) -> None:
    """Raise ``Unfit`` if an instance has an attribute that its fields by position would lack."""
    for name in attributes:
        if name in getattr(value, "__dict__", ()):
            why = f"no field of {class_name(layout.kind)}, and a key holds only fields"
            raise Unfit(why, f".{name}")


def _put_by_position(
    out: Packing, layout: Layout, value: Any, values: Sequence[Any], depth: int
) -> None:
    if out.form is _RELEASED and (layout.newer or not layout.released):
        raise _too_new(value)
    names: Sequence[str] = layout.names
    if layout.changes.order is not None or not layout.released:
        names, values = _in_former_order(layout, values)
    elif layout.released_fields is not None and out.form is _RELEASED:
        names, values = names[: layout.released_fields], values[: layout.released_fields]
    out.open(tags.DATA, 1 + len(names))
    out.items.append(oldest(layout.text))
    _put_items(out, values, depth, names)


def _in_former_order(layout: Layout, values: Sequence[Any]) -> tuple[list[str], list[Any]]:
    """Return the fields in the declared order. Later fields follow, unless they have defaults."""
    by_name = dict(zip(layout.names, values, strict=True))
    for name, former in layout.changes.renamed.items():
        by_name.update(dict.fromkeys(former, by_name.get(name)))
    names, declared = positions_of(layout), len(layout.changes.order or ())
    for name in names:
        if name not in by_name:
            raise Unfit("a key needs this former field", f".{name}")
    while layout.changes.order is not None and len(names) > declared:
        default = _default_key(layout, names[-1])
        if default is None or default != key_or_none(by_name[names[-1]]):
            break
        names.pop()
    return names, [by_name[name] for name in names]


# Other values.


def _put_other(out: Packing, value: Any, depth: int) -> None:
    kind = type_of(value)
    if is_named(value):
        out.open(tags.NAMED, 1)
        out.items.append(out.name(value))
    elif isinstance(value, enum.Enum):
        _put_enum(out, value, depth)
    elif layout_of(kind) is not None:
        _PACKERS[kind] = _put_record
        _put_record(out, value, depth)
    elif kind in frozen_classes():
        _put_text(out, unfrozen(value), depth)
    elif is_array(kind):
        _put_array(out, value, depth)
    elif isinstance(value, (OtpyError, ProcessExit)):
        out.open_new(tags.ERROR, 3, value)
        _put_items(out, (kind, value.args, vars(value)), depth, ("__class__", "args", "__dict__"))
    elif kind is LateModule or hasattr(kind, "whereis_name") or _is_registry_module(value):
        _put_registry(out, value)
    else:
        raise _unsendable(kind)


def _unsendable(kind: type) -> Unfit:
    return Unfit(
        f"a {kind.__module__}.{kind.__qualname__} cannot be sent to another node or OS process; "
        f"{UNKNOWN_TYPE_ADVICE}"
    )


def _put_enum(out: Packing, value: enum.Enum, depth: int) -> None:
    kind = type(value)
    out.open(tags.ENUM, 2)
    out.items.append(out.name(kind))
    if value.name in kind.__members__:
        out.items.append(value.name)
    elif out.by_name and isinstance(value, enum.Flag):  # the bits without a name, and the names
        flags: list[Any] = [*value]
        rest = value.value & ~sum(flag.value for flag in flags)
        out.put((rest, *(flag.name for flag in flags)), depth)
    else:
        out.put((value.value,), depth)


def _is_registry_module(value: Any) -> bool:
    return isinstance(value, types.ModuleType) and hasattr(value, "whereis_name")


def _put_registry(out: Packing, value: Any) -> None:
    """Append the registry of a ``Via``. In an exit reason its text will do, if nothing else can."""
    if isinstance(value, types.ModuleType):
        out.open_new(tags.MODULE, 1, value)
        out.items.append(stable_module(module_name(value.__name__)))
    elif out.reason:
        out.items.append(shown(value, 200))
    else:
        raise _unsendable(type_of(value))


def _put_array(out: Packing, value: Any, depth: int) -> None:
    out.open_new(tags.ARRAY, 4, value)
    *header, memory = array_items(value)
    # The description of a dtype is made for this call, so it is packed by itself.
    out.items += [msgspec.Raw(Packing(Form.KEY).key_of(item, depth)) for item in header]
    if len(memory) < LONG_TEXT:
        out.items.append(bytes(memory))
    else:
        out.put_long(memory)


def _put_text(out: Packing, value: Any, depth: int) -> None:
    items = text_items(value, type_of(value))
    out.open(tags.TEXT, len(items))
    out.items += items


def _put_bytearray(out: Packing, value: bytearray, depth: int) -> None:
    out.open(tags.BYTEARRAY, 1)
    out.put(bytes(value), depth)


def _put_atom(out: Packing, value: Atom, depth: int) -> None:
    out.put(str(value), depth)


def _put_missing(out: Packing, value: Missing, depth: int) -> None:
    """Append a value of a class that this node lacks, as it has arrived."""
    if value.written is None or not out.by_name:
        raise Unfit(value.why)
    tag, items = value.written
    out.open(tag, len(items))
    out.items.append(items[0])  # a shape or a name
    _put_items(out, items[1:], depth)
    if tag == RECORD:
        out.written(items[0])


def _put_unread(out: Packing, value: Unread, depth: int) -> None:
    out.put(value.value, depth)


# By exact type. Data classes are added at their first use.
_PACKERS: dict[type, Packer] = {
    Atom: _put_atom,
    Missing: _put_missing,
    Unread: _put_unread,
    tuple: _put_sequence,
    list: _put_list,
    set: _put_set,
    frozenset: _put_set,
    dict: _put_dict,
    bytearray: _put_bytearray,
    **dict.fromkeys(COLLECTIONS.values(), _put_collection),
    **dict.fromkeys(TEXTS, _put_text),
}
OWN_TYPES = frozenset(_PACKERS)
