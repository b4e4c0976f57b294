"""Packing a value so that an object which it holds in several places stays one object.

A value without shared objects is packed as a tree. Any other becomes a ``GRAPH``:

    [GRAPH, [shape, ...], [number, blank, ...], number, object, number, object, ...]

Each shared object is packed once, under a number, and ``[SAME, number]`` stands wherever it is
held. Number 0 is the value itself. The objects are ordered so that each comes after those that it
holds. In a cycle that is impossible, so the reader first makes a *blank*: an empty container or
instance, which it fills when the object's turn comes. Deeply nested objects get a number, too, so
that a long chain needs no recursion.

A tuple cannot be blank, and an instance that is hashed by its fields cannot be a key while it is.
Such *rigid* objects are made first, and the containers in them become blanks instead.

A value with both cycles and attributes is written twice: without its attributes, and ``WHOLE``. The
reader takes the whole one, and refuses it if a part of a cycle is missing.
"""

import enum
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Any

import msgspec

from otpy._distribution.codec import format as tags
from otpy._distribution.codec._attributes import LOG
from otpy._distribution.codec.arrays import is_array
from otpy._distribution.codec.format import ITEMS_PER_STEP, PLAIN, Form, Unfit, array_head, write
from otpy._distribution.codec.layouts import Layout, layout_of
from otpy._distribution.codec.packing import COLLECTIONS, Packing
from otpy._distribution.fragments import join
from otpy._runtime.scheduler import yield_if_user_green
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import type_of

MAX_INLINE_DEPTH = 32  # objects that are nested deeper get a number
SEQUENCES = (list, tuple, set, frozenset, deque)
MAPPINGS = (dict, *(kind for kind in COLLECTIONS.values() if kind is not deque))
_LEAVES = PLAIN | {Pid, Ref}


class Kind(msgspec.Struct, frozen=True):
    """A class as the search for shared objects sees it."""

    children: Callable[[list[Any]], Iterable[Any]]  # all that some instances hold directly
    mutable: bool
    rigid: bool
    can_be_blank: bool


def _keys_and_values(mappings: list[Any]) -> Iterable[Any]:
    values = type_of(mappings[0]).values
    return chain.from_iterable(chain(mappings, map(values, mappings)))


def _fields(layout: Layout, attributes: bool) -> Callable[[list[Any]], Iterable[Any]]:
    def children(instances: list[Any]) -> Iterable[Any]:
        rows: Iterable[Iterable[Any]] = map(layout.values, instances)
        if attributes and layout.attributes.in_any(instances):
            rows = chain(rows, (layout.attributes.of(one).values() for one in instances))
        try:
            return [*chain.from_iterable(rows)]
        except AttributeError, KeyError, Unfit:
            return ()  # packing names the field that has no value

    return children


def kind_of(kind: type[Any], attributes: bool = False) -> Kind | None:
    """Describe a class; None if its instances are plain values, whose identity does not count."""
    if kind in SEQUENCES or kind in MAPPINGS:
        mutable = vars(kind).get("__hash__") is None
        members = chain.from_iterable if kind in SEQUENCES else _keys_and_values
        return Kind(members, mutable, not mutable, mutable)
    if kind is bytearray or (is_array(kind) and kind.__name__ == "ndarray"):
        return Kind(lambda _: (), True, False, False)
    layout = None if kind in _LEAVES or issubclass(kind, enum.Enum) else layout_of(kind)
    if layout is None:
        return None
    hashed = layout.hashed()
    mutable = not layout.frozen or hashed == "identity"
    rigid = hashed == "fields" or not layout.can_be_blank
    return Kind(_fields(layout, attributes), mutable, rigid, layout.can_be_blank)


class Search:
    """The search for the objects of a value that get a number, one level of nesting at a time.

    Without ``immutable``, equal values give equal results, whichever tuples they share.
    """

    def __init__(self, value: Any, immutable: bool, attributes: bool = False) -> None:
        self.immutable, self.attributes = immutable, attributes
        self.kinds: dict[type, Kind | None] = {}
        self.seen: dict[int, Any] = {}  # by id, in the order in which they were first met
        self.kept: list[list[Any]] = []  # the objects in groups, so that no id is used again
        self.shared: dict[int, Any] = {}
        self.numbered: set[int] = set()
        self._search(value)
        self.numbered.update(self.shared)
        self._number_inside_rigid()

    def kind(self, kind: type) -> Kind | None:
        if kind not in self.kinds:
            self.kinds[kind] = kind_of(kind, self.attributes)
        return self.kinds[kind]

    def _groups(self, values: list[Any]) -> Iterator[tuple[Kind, list[Any]]]:
        """Yield the objects among some values by their class, a few thousand at a time."""
        for first in range(0, len(values), ITEMS_PER_STEP):
            some = values[first : first + ITEMS_PER_STEP]
            types = set(map(type_of, some))
            for one in types - _LEAVES:
                if (kind := self.kind(one)) is not None:
                    yield kind, some if len(types) == 1 else [v for v in some if type_of(v) is one]
            if first:
                yield_if_user_green()

    def _search(self, value: Any) -> None:
        level, depth = [value], 0
        while level:
            below: list[Any] = []
            for kind, objects in self._groups(level):
                if kind.mutable or self.immutable or depth > MAX_INLINE_DEPTH:
                    objects = self._new(objects)
                    if depth > MAX_INLINE_DEPTH:
                        self.numbered.update(map(id, objects))
                if objects:
                    below += kind.children(objects)
            level, depth = below, depth + 1

    def _new(self, objects: list[Any]) -> list[Any]:
        """Return those of some objects that are met for the first time, and note the others."""
        self.kept.append(objects)
        seen, before = self.seen, len(self.seen)
        seen.update(zip(map(id, objects), objects, strict=True))
        if len(seen) == before + len(objects):
            return objects
        unmet = {*islice(reversed(seen), len(seen) - before)}
        new: list[Any] = []
        for one in objects:
            if id(one) in unmet:
                unmet.remove(id(one))
                new.append(one)
            elif type_of(one) is not tuple or one:  # there is only one empty tuple
                self.shared[id(one)] = one
        return new

    def _number_inside_rigid(self) -> None:
        """Number what numbered rigid objects hold, so that it can be a blank."""
        if not self.shared:  # then there is no cycle
            return
        level = [
            one
            for objects in self.kept
            if objects and (kind := self.kind(type_of(objects[0]))) is not None and kind.rigid
            for one in objects
            if id(one) in self.numbered
        ]
        passed = set(map(id, level))
        while level:
            below: list[Any] = []
            for kind, objects in self._groups(level):
                below += kind.children(objects)
            self.kept.append(below)
            level = list[Any]()
            for kind, objects in self._groups(below):
                if kind.rigid:
                    level += (one for one in objects if id(one) not in passed)
                    passed.update(map(id, objects))
                if kind.can_be_blank:
                    self.numbered.update(map(id, objects))


class _Sorting(Packing):
    """Packs the key by which a member of a set is sorted. Numbered objects in it are left out."""

    def put(self, value: Any, depth: int = 0) -> None:
        super().put(None if id(value) in self.shared else value, depth)

    def key_of(self, value: Any, depth: int) -> bytes:
        return b"\xc0" if id(value) in self.shared else _sorting_key(self, value, depth)


def _sorting_key(outer: Packing, value: Any, depth: int) -> bytes:
    inner = _Sorting(Form.KEY)
    inner.shared = outer.shared
    inner.is_sort_key = True
    Packing.put(inner, value, depth)  # the member itself may have a number
    return inner.get()


class GraphPacking(Packing):
    """Packs a value whose numbered objects a ``Search`` has found."""

    def __init__(self, value: Any, search: Search, form: Form, attributes: bool) -> None:
        super().__init__(form)
        self.with_attributes, self.has_cycles = attributes, False
        self.rigid: dict[int, tuple[set[int], Any]] = {}  # by the id of an attribute's value
        self.fit: set[int] = set()  # ids of numbered objects whose fields can all be packed
        self.search = search
        self.shared = search.numbered
        self.table: dict[bytes, int] = {}  # the numbers of the shapes
        self.objects = [value]  # by number
        self.numbers = {id(value): 0}
        self.holds: list[list[int]] = []  # by number: the numbers that an object refers to

    def put(self, value: Any, depth: int = 0) -> None:
        if not depth or id(value) not in self.shared:
            super().put(value, depth)
            return
        number = self.numbers.setdefault(id(value), len(self.objects))
        if number == len(self.objects):
            self.objects.append(value)
        self.holds[-1].append(number)
        self.open(tags.SAME, 1)
        self.items.append(number)

    def put_attribute(self, owner: Any, name: str, value: Any, depth: int) -> None:
        """Append an attribute, after a trial with all the objects that its fields lead to."""
        trial = GraphPacking((name, value), self.search, self.form, False)
        trial.holds.append([])
        for one in trial.objects:  # the list grows meanwhile
            if id(one) not in self.fit:
                Packing.put(trial, one, depth)
                trial.take()
        if id(owner) in self._rigid_parts(value):
            raise Unfit("it leads back to its instance")
        self.fit.update(map(id, trial.objects[1:]))
        self.items.append(name)
        self.put(value, depth)

    def _rigid_parts(self, value: Any) -> set[int]:
        """Return the ids of the rigid objects that must exist before a value."""
        seen, _ = self.rigid.setdefault(id(value), (set(), value))
        found = [value]
        for one in found:  # the list grows meanwhile
            if id(one) not in seen and (kind := kind_of(type_of(one))) and kind.rigid:
                seen.add(id(one))
                found += kind.children([one])
        return seen

    def shape(self, layout: Layout, attributes: bool = False) -> int:
        """The number of a shape. All shapes stand at the beginning of a graph."""
        shape = super().shape(layout, attributes)
        assert isinstance(shape, bytes)
        return self.table.setdefault(shape, len(self.table))

    def written(self, shape: bytes | int) -> None:
        """Do nothing, because a graph numbers its shapes in advance."""

    def key_of(self, value: Any, depth: int) -> bytes:
        return _sorting_key(self, value, depth)

    def graph(self, whole: bytes = b"") -> bytes:
        """The bytes of the value. ``whole`` are those with its attributes."""
        packed: list[bytes] = []
        for number, one in enumerate(self.objects):  # the list grows meanwhile
            self.holds.append([])
            try:
                self.put(one)
            except Unfit as error:
                error.path += [f" in a shared {type_of(one).__name__}"] if number else []
                raise
            packed.append(self.take())
            if not number % ITEMS_PER_STEP:
                yield_if_user_green()
        order, blanks = self._order()
        self.has_cycles = bool(blanks)
        self.items += (tags.WHOLE, whole) if whole else ()
        for number in blanks:
            self.items.append(number)
            self._put_blank(self.objects[number])
        head = array_head(3 + 2 * len(order)) + bytes((tags.GRAPH,)) + write([*self.table])
        chunks = [head, array_head(2 * (len(blanks) + bool(whole))), self.take()]
        for first in range(0, len(order), ITEMS_PER_STEP):
            some = order[first : first + ITEMS_PER_STEP]
            chunks.append(b"".join([write(number) + packed[number] for number in some]))
        return join(chunks)

    def _kind(self, number: int) -> Kind:
        kind = self.search.kind(type_of(self.objects[number]))
        assert kind is not None
        return kind

    def _order(self) -> tuple[list[int], list[int]]:
        """Return the order in which the reader makes the objects, and those that need a blank."""
        order = [*post_order(0, self.holds.__getitem__, set())]
        order = self._first(order, lambda kind: kind.rigid)
        order = self._first(order, lambda kind: not kind.can_be_blank)
        made: set[int] = set()
        blanks: dict[int, None] = {}
        for number in order:
            blanks.update((held, None) for held in self.holds[number] if held not in made)
            made.add(number)
        return order, [*blanks]

    def _first(self, order: list[int], which: Callable[[Kind], bool]) -> list[int]:
        """Move some kinds of objects before those that hold them, also if they are held in turn."""
        chosen = {held for held in {*chain.from_iterable(self.holds)} if which(self._kind(held))}
        if not chosen:
            return order

        def holds(number: int) -> list[int]:
            return [held for held in self.holds[number] if held in chosen]

        begun: set[int] = set()
        found: list[int] = []
        for number in order:
            if number not in begun:
                found += post_order(number, holds, begun)
        return found

    def _put_blank(self, value: Any) -> None:
        kind = type_of(value)
        layout = layout_of(kind)
        if not self._kind(self.numbers[id(value)]).can_be_blank:
            raise Unfit(f"a circle through a {kind.__qualname__} without a list or dict in it")
        if layout is not None:
            self.open(tags.BLANK, 1)
            self.items.append(self.shape(layout))
        elif kind is deque:
            self.put(deque(maxlen=value.maxlen))
        else:
            self.put(defaultdict(value.default_factory) if kind is defaultdict else kind())


def post_order(first: int, holds: Callable[[int], list[int]], begun: set[int]) -> Iterator[int]:
    """Yield a number after all those that it leads to and that are not in ``begun``."""
    begun.add(first)
    path = [(first, iter(holds(first)))]
    while path:
        number, rest = path[-1]
        held = next((one for one in rest if one not in begun), None)
        if held is None:
            path.pop()
            yield number
        else:
            begun.add(held)
            path.append((held, iter(holds(held))))


def pack_shared(value: Any, form: Form, is_whole: bool) -> bytes:
    """The bytes of a value with its shared objects. Raises what ``Packing.put`` raises.

    Unless ``is_whole`` is true, attributes that cannot be packed are left behind.
    """
    search = Search(value, immutable=True, attributes=True)
    if not search.numbered:
        tree = Packing(form)
        tree.is_whole = is_whole
        tree.put(value)
        return tree.get()
    packing = GraphPacking(value, search, form, True)
    packing.is_whole = is_whole
    try:
        whole = packing.graph()
    except Unfit as error:
        if is_whole or not (packing.has_attributes and packing.has_cycles):
            raise
        LOG.error("a value with a cycle is stored with its fields only: %s", error)
        whole = b""
    if packing.has_attributes and packing.has_cycles:
        return GraphPacking(value, Search(value, immutable=True), form, False).graph(whole)
    return whole
