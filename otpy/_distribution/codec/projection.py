"""The digest of a value, by which two OS processes or releases can compare theirs.

Each object gets one *token*, however often it is held. The token of a container is the hash of its
class and its members, with tokens in place of all members but short scalars.

Containers that lead to a cycle all begin with one token, and are hashed again until that tells no
more of them apart. The set of their tokens goes into the digest. So every scalar counts, but the
number and order of long stretches of equal containers in a cycle may not.

Attributes beside the fields do not count, because a copy may lack them.

Raft stores digests with ``loose_dicts``, so changing them needs a new version of its file.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from hashlib import sha256
from itertools import chain, zip_longest
from operator import attrgetter, length_hint
from typing import Any

from msgspec import Raw
from msgspec.msgpack import Ext

from otpy._distribution.codec.format import ITEMS_PER_STEP, PLAIN, Form, write
from otpy._distribution.codec.layouts import Layout, layout_of
from otpy._distribution.codec.naming import names_of, oldest
from otpy._distribution.codec.packing import SLICE, Packing
from otpy._distribution.codec.sharing import MAPPINGS, SEQUENCES, kind_of, post_order
from otpy._distribution.codec.text_values import TEXTS
from otpy._runtime.scheduler import yield_if_user_green
from otpy._system.frozen_time import frozen_classes
from otpy.terms.atom import Atom
from otpy.terms.errors import OtpyError, ProcessExit
from otpy.terms.values import type_of

MAX_ROUNDS = 8  # times that a container in a cycle is hashed
SHORT_TEXT = 250  # characters of a text that needs no token
MANY = 32  # members from which a container is hashed by columns, which is faster
MAX_COLUMNS = 100  # limits the work that is repeated for a shared object
MAX_TOKEN = 1024  # bytes of a scalar that is its own token; every short text fits
MAX_SORTED = 10_000  # keys of a dict that are sorted, because no other thread runs meanwhile
EMPTY_DEFAULTS = (int, float, bool, str, list, set, dict)
SETS, SCALARS = ("set", "frozenset"), PLAIN | {Atom, *TEXTS}
Members = Callable[[Any], Sequence[Any]]


class Projection(Packing):
    """Digests one value, with the oldest names of classes and fields, and without ``leave_out``."""

    def __init__(self, leave_out: Collection[str], loose_dicts: bool = False) -> None:
        super().__init__(Form.HASHED)
        self.leave_out = frozenset(leave_out)
        self.loose_dicts = loose_dicts
        self.scalars = SCALARS | frozen_classes()
        self.used: set[str] = set()  # what was kept, as "module:Class" and "module:Class.field"
        self.tokens: dict[int, Raw | Ext | None] = {}  # by the id of an object
        self.nested: dict[int, tuple[str, Sequence[Any]]] = {}  # containers that need other tokens
        self.kinds: dict[type, tuple[str, Members | None]] = {}

    def name(self, value: Any) -> str:
        """Return the name that counts for a class or function; "" if it is left out."""
        return self._counted(oldest(names_of(value)))

    def _counted(self, name: str) -> str:
        if name in self.leave_out:
            return ""
        self.used.add(name)
        return name

    def digest(self, value: Any) -> bytes:
        """Return the digest. Raises what ``put`` raises."""
        tokens, nested = self.tokens, self.nested
        self._search(value)
        cyclic, distinct = set(nested), set[bytes]()

        def holds(key: int) -> list[int]:
            return [held for held in map(id, nested[key][1]) if held in nested]

        for key in post_order(id(value), holds, set()) if nested else ():
            if cyclic.isdisjoint(map(id, nested[key][1])):
                tokens[key] = self._hash(*nested[key])
                cyclic.remove(key)
        for _ in range(MAX_ROUNDS):
            tokens |= {key: self._hash(*nested[key]) for key in cyclic}
            before, distinct = distinct, {write(tokens[key]) for key in cyclic}
            if len(distinct) == len(before):
                break
        return sha256(write((tokens[id(value)], self._hash("set", [*distinct])))).digest()[:16]

    def _search(self, value: Any) -> None:
        """Give tokens to the objects that need no others for it, and put the rest in ``nested``."""
        tokens, found, kinds = self.tokens, [value], self.kinds
        for one in found:  # the list grows meanwhile
            if (key := id(one)) in tokens:
                continue
            if not len(tokens) % ITEMS_PER_STEP:
                yield_if_user_green()
            kind = type_of(one)
            name, members_of = kinds.get(kind) or kinds.setdefault(kind, self._describe(kind))
            if members_of is None:
                tokens[key] = self._packed(one)
                continue
            members = members_of(one)
            if len(members) >= MANY and name not in SETS:
                slices = (members[at : at + SLICE] for at in range(0, len(members), SLICE))
                members = [*chain.from_iterable(map(self._columns, slices))]
            if held := [*filter(_needs_token, members)]:
                found += held
                self.nested[key] = name, members
            tokens[key] = None if held else self._hash(name, members)

    def _columns(self, values: Sequence[Any], room: int = MAX_COLUMNS) -> Sequence[Any]:
        """Return what stands for many values: one token for each field that has only scalars."""
        kind, *others = kinds = set(map(type_of, values))
        if kinds <= self.scalars and sum(map(length_hint, values)) <= SHORT_TEXT * len(values):
            atoms_as_text = (str(one) if type_of(one) is Atom else one for one in values)
            return [Ext(2, write(self._packed([*(atoms_as_text if Atom in kinds else values)])))]
        if others and not kinds <= self.scalars:  # each class gets columns of its own
            places: dict[type | None, list[int]] = defaultdict(list)
            for at, kind in enumerate(map(type_of, values)):
                places[None if kind in self.scalars else kind].append(at)
            groups = (self._columns([values[at] for at in one], room) for one in places.values())
            return [Ext(4, write([*places.values()])), *chain.from_iterable(groups)]
        name, members_of = self.kinds.get(kind) or self._describe(kind)
        if members_of is None or name in SETS or not room:
            return values
        if kind in SEQUENCES + MAPPINGS and max(map(len, values)) > room:
            return values
        rows = [*map(members_of, values)]
        widths = [*map(len, rows)]
        columns = (self._columns(one, room // (max(widths) + 1)) for one in zip_longest(*rows))
        return [Ext(3, write((name, widths))), *chain.from_iterable(columns)]

    def _packed(self, value: Any) -> Raw | Ext:
        self.put(value)
        data = self.take()
        return Raw(data) if len(data) <= MAX_TOKEN else Ext(0, sha256(data).digest())

    def _describe(self, kind: type) -> tuple[str, Members | None]:
        """Return the name of a container's class, and a function that gives its members."""
        if kind is deque:
            return "deque", lambda one: (*one, one.maxlen)
        if self.loose_dicts and kind in (dict, defaultdict, Counter):
            return "dict", _loose_members
        if kind is defaultdict:
            return "defaultdict", lambda one: (*one, *one.values(), one.default_factory)
        if kind in MAPPINGS:
            return kind.__name__, lambda one: (*one, *one.values())
        if kind in SEQUENCES:
            return kind.__name__, tuple
        if kind_of(kind) is not None and (layout := layout_of(kind)) is not None:
            return self._counted(oldest(layout.text)), self._fields(layout)
        if issubclass(kind, (OtpyError, ProcessExit)):
            return self.name(kind), attrgetter("args", "__dict__")
        return "", None

    def _fields(self, whole: Layout) -> Members:
        """Return a function that gives the values of the fields that count, sorted by name."""
        owner, changes = oldest(whole.text), whole.changes
        kept = sorted(
            (field, at)
            for at, name in enumerate(whole.names)
            # A conversion changes the value, and pydantic's own state changes with the fields.
            if name not in changes.converted and name.isidentifier()
            if (field := f"{owner}.{changes.renamed.get(name, (name,))[0]}") not in self.leave_out
        )
        self.used.update(field for field, _ in kept)

        def values(instance: Any) -> Sequence[Any]:
            all_values = whole.values(instance)
            return [all_values[at] for _, at in kept]

        return values

    def _hash(self, name: str, members: Sequence[Any]) -> Ext:
        if name in SETS:  # a sum does not depend on the order
            each = (sha256(write(self.tokens.get(id(one), one))).digest() for one in members)
            members = [hex(sum(map(int.from_bytes, each)))]
        elif len(members) > ITEMS_PER_STEP:  # other threads run between the slices
            starts = range(0, len(members), ITEMS_PER_STEP)
            members = [self._hash("slice", members[n : n + ITEMS_PER_STEP]) for n in starts]
        else:
            members = [*map(self.tokens.get, map(id, members), members)]
        return Ext(1, sha256(write((name, members))).digest())


def _loose_members(mapping: dict[Any, Any]) -> Sequence[Any]:
    """Return the keys and values of a dict in sorted order, without those that a read has added."""
    if getattr(mapping, "default_factory", None) in EMPTY_DEFAULTS:
        mapping = {key: value for key, value in mapping.items() if not _is_empty(value)}
    if len(mapping) <= MAX_SORTED:
        with suppress(TypeError):  # keys that cannot be sorted keep their order
            keys = sorted(mapping)
            return (*keys, *map(mapping.get, keys))
    return (*mapping, *mapping.values())


def _is_empty(value: Any) -> bool:
    return type_of(value) in EMPTY_DEFAULTS and not value


def _needs_token(value: Any) -> bool:
    kind = type_of(value)
    if kind is str or kind is bytes:
        return len(value) > SHORT_TEXT
    return not -(2**63) <= value < 2**63 if kind is int else kind not in PLAIN and kind is not Ext
