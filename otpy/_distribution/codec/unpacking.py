"""Making values from what MessagePack has decoded, the innermost first.

An instance or name that cannot be made here becomes a ``Missing``, which replaces the instance
around it in turn. The whole value is refused only if a ``Missing`` is left at the end. So a field
that this node does not know does no harm, although its class is unknown, too.

Such a field becomes an attribute, and a node with the newer class takes it back from there.
"""

import enum
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any

from otpy._distribution.codec import format as tags
from otpy._distribution.codec._attributes import TYPES
from otpy._distribution.codec._missing import Missing, Unread
from otpy._distribution.codec.arrays import made_array
from otpy._distribution.codec.class_code import runs_code
from otpy._distribution.codec.format import (
    PID,
    PLAIN,
    REF,
    TUPLE,
    DecodeError,
    RunsCode,
    read,
    write,
)
from otpy._distribution.codec.layouts import Layout, layout_of
from otpy._distribution.codec.matching import Plan, plan_for
from otpy._distribution.codec.naming import (
    LateModule,
    function_of,
    loaded,
    loaded_module,
    newest,
    oldest,
)
from otpy._distribution.codec.packing import COLLECTIONS, key_or_none
from otpy._distribution.codec.text_values import FROM_TEXT
from otpy.terms.errors import OtpyError, ProcessExit
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of

_SEQUENCES = (list, tuple, set, frozenset, deque)
_MAPPINGS = (dict, *COLLECTIONS.values())


class Unpacking:
    parts: Sequence[bytes] = ()  # the buffers that were sent beside the value
    shared = False  # true on a thread that must not run code of users' classes
    exact = False  # true if unknown fields must have their defaults
    # Set only when a value needs them.
    shapes: tuple[bytes, ...] = ()
    missing = False  # true once there is a ``Missing``
    objects: dict[int, Any] | None = None  # the objects of a graph, by number
    blanks: dict[int, Any]  # the blank objects of the graph, still packed
    unfilled = 0  # blanks that objects hold already
    postponed: list[tuple[Plan, Any, Sequence[Any]]]  # conversions that wait for the blanks

    def unpack(self, value: Any) -> Any:
        """Return the value for what MessagePack has decoded, or a ``Missing``."""
        if type_of(value) is not list:
            if type_of(value) in PLAIN:
                return value
            raise DecodeError(f"a {type_of(value).__name__} stands where no such value may")
        tag = value[0]
        if tag == PID:
            return Pid(value[1], value[2], value[3], value[4])
        if tag == REF:
            return Ref(*value[1:])
        items = [item if type_of(item) in PLAIN else self.unpack(item) for item in value[1:]]
        return tuple(items) if tag == TUPLE else BUILDERS[tag](self, items)

    def whole(self, value: Any) -> Any:
        if self.missing and (missing := missing_in([value])) is not None:
            raise DecodeError(missing.why)
        return value

    def miss(self, why: str, key: bytes | None = None) -> Missing:
        self.missing = True
        return Missing(why, key)

    def shape(self, shape: Any) -> bytes:
        """Return the shape that an instance has or refers to, and number a new one."""
        if type(shape) is not bytes:
            return self.shapes[int(shape)]
        if shape not in self.shapes:
            self.shapes += (shape,)
        return shape

    def instance(self, shape: Any, values: Sequence[Any]) -> Any:
        """Return an instance from its written values, or a ``Missing``."""
        try:
            plan = plan_for(shape, self.exact)
            if len(values) != plan.count:
                raise DecodeError(f"{len(values)} values for {plan.count} fields of {plan.name}")
            if plan.runs_code and self.shared:
                raise RunsCode
            if self.missing and (missing := missing_in(map(values.__getitem__, plan.used))):
                raise DecodeError(missing.why)
            if plan.is_plain and not plan.unknown:
                return plan.make(*values)
            attributes = self._unknown(plan, values)
            if plan.has_attributes:
                attributes |= self._readable(plan, values)
            fields = [*values[: plan.count - plan.has_attributes], attributes]
            if plan.converts and self.unfilled and plan.layout.can_be_blank:
                blank = plan.layout.blank()
                self.postponed.append((plan, blank, fields))
                return blank
            return _completed(plan, None, fields)
        except RunsCode, MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 - the code of the class may raise anything
            failure = self.miss(tags.why_unreadable(error))
            is_by_name = type(shape) is bytes
            return failure.written_as(tags.RECORD, shape, *values) if is_by_name else failure

    def _readable(self, plan: Plan, values: Sequence[Any]) -> dict[str, Any]:
        layout, written, found = plan.layout, values[-1], dict[str, Any]()
        unread: dict[str, Any] = {}
        if type_of(written) is list:
            written = dict(zip(written[::2], written[1::2], strict=True))
        for name, value in written.items():
            if self.shared and name in TYPES:
                raise RunsCode
            if name is None or name in layout.changes.removed:
                continue
            if not (self.missing and (missing := missing_in([value]))):
                found[name] = value
            elif name in layout.names:  # an older node has carried this field here
                raise DecodeError(missing.why)
            else:
                layout.attributes.leave(name, missing.why)
                unread[name] = Unread(value)
        if layout.attributes.setters and len(found) < len(written):
            # A setter may make again what was left behind.
            found = layout.set_by_setters(lambda name: values[plan.taken[name]]) | found
        return unread | found

    def _unknown(self, plan: Plan, values: Sequence[Any]) -> dict[str, Any]:
        """Return the fields that the class lacks. An exact reader accepts only their defaults."""
        found: dict[str, Any] = {}
        for field in plan.unknown:
            value = values[field.position]
            if self.exact:
                key = value.key if isinstance(value, Missing) else key_or_none(value)
                if key is None or key != field.default:
                    raise DecodeError(plan.why_unknown(field.name))
            found[field.name] = Unread(value) if self.missing and missing_in([value]) else value
        return found

    def graph(self, packed: list[Any]) -> Any:
        """Return the value of a ``GRAPH``: see ``sharing.py``."""
        _, shapes, blanks, *entries = packed
        self.shapes = tuple(shapes)
        objects = self.objects = {}
        self.postponed = []
        self.blanks = dict(zip(blanks[::2], blanks[1::2], strict=True))
        if tags.WHOLE in self.blanks:
            reader = Unpacking()
            reader.exact = self.exact
            return reader.whole(reader.graph(read(self.blanks[tags.WHOLE])))
        for number, entry in zip(entries[::2], entries[1::2], strict=True):
            made = self.unpack(entry)
            if self.missing and (missing := missing_in([made])) is not None:
                if number in objects:  # other objects hold its blank already
                    raise DecodeError(missing.why)
                made = made if made is missing else missing.of_container()
            if number in objects:
                self._fill(objects[number], made)
                self.unfilled -= 1
            else:
                objects[number] = made
        for plan, blank, values in self.postponed:
            _completed(plan, blank, values)
        return objects[0]

    def same(self, number: int) -> Any:
        """Return an object of the graph, or a blank for it if its turn has not come."""
        if self.objects is None:
            raise DecodeError("a shared object outside of a graph")
        if number not in self.objects:
            self.objects[number] = self.whole(self.unpack(self.blanks[number]))
            self.unfilled += 1
        return self.objects[number]

    def _fill(self, blank: Any, made: Any) -> None:
        kind = type_of(blank)
        if self.postponed and self.postponed[-1][1] is made:
            plan, _, values = self.postponed[-1]
            self.postponed[-1] = (plan, blank, values)
        elif (layout := layout_of(type_of(made))) is not None:
            _built(layout, blank, layout.values(made), layout.attributes.of(made))
        elif kind is list or kind is deque:
            blank.extend(made)
        elif kind is set:
            blank.update(made)
        else:
            for key, value in made.items():  # ``update`` of a Counter adds
                blank[key] = value


def _completed(plan: Plan, blank: Any, values: Sequence[Any]) -> Any:
    """Return the instance for written values, of which the last one is a dict of attributes.

    The instance is ``blank``, unless that is None.
    """
    fields = values[: len(plan.layout.names)] if plan.same else plan.arranged(values)
    if plan.refills:  # the ``__post_init__`` of a Struct cannot be skipped, only undone
        blank = plan.layout.make(*fields)
    return _built(plan.layout, blank, fields, values[-1])


def _built(layout: Layout, made: Any, fields: Sequence[Any], attributes: dict[str, Any]) -> Any:
    """Make or fill an instance. A setter runs only if the attributes lack what it has stored."""
    beside = layout.attributes
    if beside.setters and attributes.keys() - beside.skipped and layout.can_be_blank:
        made = layout.blank() if made is None else made
        beside.restore(made, attributes)
        by_name = dict(zip(layout.names, fields, strict=True))
        for name in sorted(by_name, key=beside.setters.__contains__):  # getters may read the others
            if name not in beside.setters or not _has(made, name, by_name[name]):
                object.__setattr__(made, name, by_name[name])
        return made
    if made is None:
        made = layout.make(*fields)
    else:
        layout.fill(made, fields)
    return beside.restore(made, attributes)


def _has(instance: Any, name: str, value: Any) -> bool:
    with suppress(Exception):  # a getter may raise anything before its setter has run
        found = getattr(instance, name)
        return found is value or key_or_none(found) == key_or_none(value)
    return False


def missing_in(values: Iterable[Any]) -> Missing | None:
    """Return a ``Missing`` among some values or in their containers."""
    left, seen = [*values], set[int]()
    while left:
        value = left.pop()
        kind = type_of(value)
        if kind is Missing:
            missing: Missing = value
            return missing
        if (kind in _SEQUENCES or kind in _MAPPINGS) and id(value) not in seen:
            seen.add(id(value))
            left += value if kind in _SEQUENCES else (*value, *value.values())
    return None


def _made_record(reader: Unpacking, items: list[Any]) -> Any:
    return reader.instance(reader.shape(items.pop(0)), items)


def _made_data(reader: Unpacking, items: list[Any]) -> Any:
    return reader.instance((items.pop(0), len(items)), items)


def _made_rows(reader: Unpacking, items: list[Any]) -> list[Any]:
    shape, *columns = items
    if set(map(type_of, columns)) != {list} or len(set(map(len, columns))) > 1:
        raise DecodeError("rows without a list for each field")
    if shape is None:
        return [*zip(*columns, strict=True)]
    shape = reader.shape(shape)
    try:
        plan = plan_for(shape, reader.exact)
    except DecodeError:
        return [reader.instance(shape, row) for row in zip(*columns, strict=True)]
    beside, is_simple = plan.layout.attributes, plan.same and not (plan.runs_code or reader.missing)
    if plan.has_attributes and is_simple and not plan.layout.changes.removed:
        return [*map(beside.restore, map(plan.make, *columns[:-1]), columns[-1])]
    if plan.unknown or not plan.is_plain or reader.missing or len(columns) != plan.count:
        return [reader.instance(shape, row) for row in zip(*columns, strict=True)]
    if reader.shared and plan.runs_code:
        raise RunsCode
    return [*map(plan.make, *columns)]


def _made_blank(reader: Unpacking, items: list[Any]) -> Any:
    layout = plan_for(reader.shape(items[0]), reader.exact).layout
    if not layout.can_be_blank:
        raise DecodeError(f"a circle cannot lead through a {layout.kind.__qualname__}")
    return layout.blank()


def joined(whole: Any, slices: Iterable[Any]) -> Any:
    """Add slices to a list or dict, which is None before the first."""
    for one in slices:
        if whole is None:
            whole = one
        elif type_of(whole) is dict:
            whole.update(one)
        else:
            whole += one
    return whole


def _made_named(reader: Unpacking, items: list[Any]) -> Any:
    (names,) = items
    try:
        return function_of(names)
    except DecodeError as error:
        return reader.miss(str(error)).written_as(tags.NAMED, names)


def _made_enum(reader: Unpacking, items: list[Any]) -> Any:
    names, member = items
    try:
        kind = loaded(names, reader.exact)
        if not (isinstance(kind, type) and issubclass(kind, enum.Enum)):
            raise DecodeError(f"{newest(names)} is not an enum")
        if reader.shared and runs_code(kind):
            raise RunsCode
        if not is_tuple(member):
            return _member(kind, member)
        if not issubclass(kind, enum.Flag):
            raise DecodeError(f"{newest(names)} is not a flag")
        bits, *flags = member
        for flag in flags:
            bits |= _member(kind, flag).value
        return kind(bits)
    except DecodeError as error:
        key = write((tags.ENUM, oldest(str(names)), member))
        return reader.miss(str(error), key).written_as(tags.ENUM, names, member)


def _member(kind: type[enum.Enum], name: Any) -> Any:
    if name not in kind.__members__:
        raise DecodeError(f"{class_name(kind)} has no member {shown(name):.80} on this node")
    return kind[name]


def _made_collection(reader: Unpacking, items: list[Any]) -> Any:
    name, content, option = items
    kind = COLLECTIONS.get(name)
    if isinstance(option, Missing):
        return option.of_container()
    if kind is None:
        return reader.miss(f"this version of Python has no {shown(name):.40}")
    if type_of(content) is not (list if kind is deque else dict):
        raise DecodeError(f"a {name} of a {type_of(content).__name__}")
    arguments = {"deque": (content, option), "defaultdict": (option, content)}
    return COLLECTIONS[name](*arguments.get(name, (content,)))


def _made_array(reader: Unpacking, items: list[Any]) -> Any:
    description, shape, fortran, data = items
    memory: Any
    if type(data) is memoryview:  # a part that came from a parent or child on this machine
        memory = data
    elif type(data) is not bytes:
        raise DecodeError("an array without bytes")
    elif any(data is part for part in reader.parts):  # nothing else has this bytes object
        from otpy._distribution import raw_bytes  # ctypes takes 4 ms to import

        memory = raw_bytes.writable(data)
    else:
        memory = bytearray(data)
    try:
        return made_array(description, shape, fortran, memory)
    except DecodeError as error:
        return reader.miss(str(error))


def _made_module(reader: Unpacking, items: list[Any]) -> Any:
    (name,) = items
    module = loaded_module(name)
    if module is None and reader.exact:
        return reader.miss(f"{name} is not loaded on this node; import it here as well")
    return module or LateModule(name)


def _made_error(reader: Unpacking, items: list[Any]) -> Any:
    kind, args, state = items
    if reader.missing and (missing := missing_in(items)) is not None:
        return missing.of_container()
    if not (isinstance(kind, type) and issubclass(kind, (OtpyError, ProcessExit))):
        raise DecodeError(f"{shown(kind):.80} is not an exception of otpy")
    if reader.shared and kind.__module__.partition(".")[0] != "otpy":
        raise RunsCode
    error = kind.__new__(kind)
    error.args = args
    vars(error).update(state)
    return error


def _made_part(reader: Unpacking, items: list[Any]) -> bytes:
    number = items[0]
    if type(number) is not int or not 0 <= number < len(reader.parts):
        raise DecodeError(f"a part {shown(number):.40} that did not come")
    return reader.parts[number]


# By tag: the function that makes a value from the items after the tag.
BUILDERS: dict[int, Callable[[Unpacking, list[Any]], Any]] = {
    TUPLE: lambda _, items: tuple(items),
    tags.LIST: lambda _, items: items,
    tags.DICT: lambda _, items: dict(zip(items[::2], items[1::2], strict=True)),
    tags.SET: lambda _, items: set(items),
    tags.FROZENSET: lambda _, items: frozenset(items),
    PID: lambda _, items: Pid(*items),
    REF: lambda _, items: Ref(*items),
    tags.BIG: lambda _, items: int(items[0], 16),
    tags.NAMED: _made_named,
    tags.DATA: _made_data,
    tags.ENUM: _made_enum,
    tags.TEXT: lambda _, items: FROM_TEXT[items[0]](*items[1:]),
    tags.BYTEARRAY: lambda _, items: bytearray(items[0]),
    tags.PART: _made_part,
    tags.RECORD: _made_record,
    tags.ROWS: _made_rows,
    tags.NATIVE: lambda _, items: items[1:] if len(items) > 2 else read(items[-1]),
    tags.PAIRS: lambda _, items: dict(zip(items[0], items[1], strict=True)),
    tags.JOINED: lambda _, items: joined(None, items),
    tags.COLLECTION: _made_collection,
    tags.ARRAY: _made_array,
    tags.MODULE: _made_module,
    tags.ERROR: _made_error,
    tags.SAME: lambda reader, items: reader.same(items[0]),
    tags.BLANK: _made_blank,
}
