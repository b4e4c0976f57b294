"""Keeps a saved state from looking new because its class, its script or its key has changed.

A server without a row starts with a new state. That is refused, before anything is written, if:

1. A twin of its key has a row (see ``twins_of``).
2. The rows of its class name belong to another script (``row_names.py``).
3. The horde has never *admitted* its class, while a class that this node cannot import has rows.
   The class may be that one under a new name. A class of the same name in another module must
   even be loaded, because a deploy may leave the old file of a moved class behind.

A class is admitted if it has rows or a note (``class_notes.py``), and its first server writes the
note. A rollback therefore works, although it leaves rows without a class behind. A class is also
admitted beside such rows if it is a neighbour of their class, or if it is *pinned*, which means
that ``@formerly`` declares its present name.

Other nodes are not asked for a missing class, because in a rolling deploy the old nodes still have
the class that the new release has renamed.

The methods that take a table run in a worker of the ``TableQueue``, and raise ``StoreError``.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain, combinations, islice
from typing import Any
from uuid import UUID

from otpy._behaviours._outcomes import is_of_otpy
from otpy._distribution.codec import decode, encode_key, function_text
from otpy.gen_server import GenServer
from otpy.horde._routing.key_values import MAX_TEXT, KeyedChild
from otpy.horde._storage import browsing, class_notes
from otpy.horde._storage.browsing import Columns
from otpy.horde._storage.class_sources import module_may_define, script_may_define
from otpy.horde._storage.row_names import (
    Found,
    RowNames,
    declaration,
    is_of_script,
    loaded_rows,
    name_in,
    renamed,
    tags_of,
)
from otpy.horde._storage.scripts import owner_marks
from otpy.horde._storage.sql import RowRefused
from otpy.horde._storage.table import PARTS, Table
from otpy.horde._storage.task_rows import remove_row, request_ids
from otpy.terms.errors import NotSendable, StoreError
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple

MAX_SUGGESTED = 5  # the most missing classes that an error names
MAX_LENGTH = 40  # characters of a string that may stand for an int or a UUID
# The number of twins doubles with each id in a tuple. This limit covers all twins of four ids.
MAX_COMBINATIONS = 15


class RowAdmission:
    """Decides which servers of one horde may start without a row. Any process may use it."""

    def __init__(self, names: RowNames) -> None:
        self.names = names
        # For each class that has passed ``class_refusal``: the names under which to look for twins.
        self.searched: dict[type, list[str]] = {}
        self.admitted: set[type] = set()

    # Classes.

    def class_refusal(self, table: Table, cls: type) -> str | None:
        if cls in self.searched:
            return None
        names = self.names.of(cls)
        samples = {row.name(): row for row in browsing.first_rows(table) if row.name()}
        stored = [name for name in names.names if name in samples]
        if not any(names.owns(name, owner_marks(samples[name].tag)) for name in stored):
            for name in stored:
                if samples[name].owner(self.names) is None:
                    return self.names.script_refusal(cls, name)
            if missing := self._possible_former_names(table, cls, samples):
                return _new_class_refusal(cls, names.present, missing)
        self.searched[cls] = [*dict.fromkeys([names.names[0], *stored])]
        return None

    def check(self, table: Table, cls: type) -> None:
        if (refusal := self.class_refusal(table, cls)) is not None:
            raise RowRefused(refusal)

    def admit(self, table: Table, cls: type) -> None:
        """Write the note of a class, if it has none, once one of its servers may start."""
        own = self.names.of(cls).names[0]
        if cls not in self.admitted and not class_notes.find(table, [own]):
            # A database that takes no writes can still be read. The next program writes the note.
            with suppress(StoreError):
                class_notes.add(table, own, _neighbours_of(cls))
        self.admitted.add(cls)

    def _possible_former_names(
        self, table: Table, cls: type, samples: dict[str, Columns]
    ) -> list[str]:
        """Return the missing classes that a class without rows may have replaced."""
        names = self.names.of(cls)
        notes = class_notes.find(table, [*names.names, *samples]) if samples else {}
        if not notes.keys().isdisjoint(names.names):
            return []

        def may_be_former(name: str, row: Columns) -> bool:
            is_neighbour = not set(notes.get(name, ())).isdisjoint(names.names)
            if not _has_qualname(cls, name):
                return not (is_neighbour or names.is_pinned) and self._is_missing(row)
            # A class that has kept its name has probably moved. It may have had a copy in both
            # modules for a while, and ``@formerly("Cart")`` would pin it by mistake.
            if is_neighbour or is_of_script(name):
                return self._is_missing(row)
            return not self._is_loaded(row)

        missing = [name for name, row in samples.items() if may_be_former(name, row)]
        return sorted(missing, key=lambda name: (not _has_qualname(cls, name), name))

    def _is_loaded(self, row: Columns) -> bool:
        return (cls := row.owner(self.names)) is not None and issubclass(cls, GenServer)

    def _is_missing(self, row: Columns) -> bool:
        if self._is_loaded(row):
            return False
        module, _, qualname = row.name().partition(":")
        if is_of_script(row.name()):
            # If this script has a class of that name, its own servers tell the user what to write.
            namesake = self.names.class_of(row.name(), frozenset())
            if namesake is not None and issubclass(namesake, GenServer):
                return False
            if script_may_define(owner_marks(row.tag), qualname):
                return False
        elif module_may_define(module, qualname):
            return False
        # A class with ``@formerly`` keeps its oldest name in the identity, but not in this column.
        module, _, qualname = str(row.class_name).rpartition(".")
        return not module_may_define(module, qualname)

    # Keys.

    def twins(self, child: KeyedChild) -> list[bytes]:
        cls, key = child
        _, *others = self.searched.get(cls) or self.names.of(cls).names
        identities = [encode_key((cls, twin)) for twin in twins_of(key)]
        return identities + [renamed(one, name) for name in others for one in identities]

    def saved_twin(self, cls: type, tags: Iterable[tuple[bytes, str | None]]) -> bytes | None:
        """Return a twin that has a row, given the identity and the tag of each twin."""
        owns = self.names.of(cls).owns
        found = (x for x, tag in tags if tag is not None and owns(name_in(x), owner_marks(tag)))
        return next(found, None)

    def key_refusal(
        self, cls: type, own: dict[bytes, Found], twins: dict[bytes, Found]
    ) -> str | None:
        """Return why a server that has no row may not start, or None.

        ``own`` has what was found under the server's identities, which is another script's if
        anything, and ``twins`` has what was found under the identities of its twins.
        """
        names = self.names.of(cls)
        for identity, tag in tags_of(own).items():
            name = name_in(identity)
            # A pinned class in a module has said that it was never in a script.
            is_settled = names.is_pinned and name != names.names[0]
            if not is_settled and self.names.class_of(name, owner_marks(tag)) is None:
                return self.names.script_refusal(cls, name)
        if (twin := self.saved_twin(cls, tags_of(twins).items())) is None:
            return None
        text = shown(decode(bytes(PARTS.decode(twin)[2])), MAX_TEXT)
        return (
            f"this key has no saved state, but the key {text} has one. If you mean that server, "
            f"use {text}, and convert an id where it comes from a URL or from JSON. If you mean "
            'another server, make its key differ in more than the type, as in ("guest", id)'
        )

    # Requests that start no server.

    def rows_of(self, table: Table, identity: bytes) -> list[bytes]:
        """Return the identities of a server's rows.

        If it has none, raise ``RowRefused`` where its start would be refused. If the class is not
        loaded, its other names are unknown, so only ``identity`` is tried.
        """
        cls = self.names.class_of(name_in(identity), frozenset())
        if cls is None:
            return [identity] if table.load([identity]) != [None] else []
        own = loaded_rows(table, self.names.identities(cls, identity))
        if owned := self.names.owned(cls, own):
            return [*owned]
        self.check(table, cls)
        twins = loaded_rows(table, self.twins(decode(identity)))
        if (refusal := self.key_refusal(cls, own, twins)) is not None:
            raise RowRefused(refusal)
        return []

    def remove(self, table: Table, identity: bytes) -> None:
        """Delete all rows of a server, even if they cannot be read."""
        for one in reversed(self.rows_of(table, identity)):
            remove_row(table, one, self.names.class_of(name_in(identity), frozenset()))

    def queries(self) -> dict[str, Callable[..., Any]]:
        """Return the queries that other processes may ask for, each with the table as argument."""
        return {
            "keys": partial(self._checked, self.names.keys),
            "prefixes": partial(self._checked, partial(browsing.prefixes, self.names)),
            "remove": self.remove,
            "samples": partial(browsing.samples, self.names),
            "count": browsing.count,
            "request_ids": request_ids,
            "page": partial(browsing.page, self.names),
            "task_page": browsing.task_page,
            "rows_of_id": browsing.rows_of_id,
            "rows_of_identity": browsing.rows_of_identity,
            "rows_of_keys": partial(browsing.rows_of_keys, self.names),
        }

    def _checked(self, listing: Callable[..., Any], table: Table, cls: type, *more: Any) -> Any:
        self.check(table, cls)
        return listing(table, cls, *more)


def _has_qualname(cls: type, name: str) -> bool:
    return name.partition(":")[2] == cls.__qualname__


def server_classes() -> list[type]:
    classes: list[type] = [GenServer]
    for one in classes:  # the list grows meanwhile
        classes += type.__subclasses__(one)
    return classes


def _neighbours_of(cls: type) -> list[str]:
    names: set[str] = set()
    for one in server_classes():
        if one is not cls and not is_of_otpy(one):
            with suppress(NotSendable):
                names.add(function_text(one))
    return sorted(names)


def _new_class_refusal(cls: type, present: str, missing: list[str]) -> str:
    name = class_name(cls)
    has_moved = _has_qualname(cls, missing[0])
    suggested = [x for x in missing if _has_qualname(cls, x) == has_moved][:MAX_SUGGESTED]
    lines = " or ".join(declaration(cls, one) for one in suggested)
    if has_moved:
        otherwise = "If it is another class, import both, or use a horde with another name"
    else:
        otherwise = f"If it is a new class, write {declaration(cls, present)} there instead"
    return (
        f"the class {name} is new to this horde, which has saved states of "
        f"{' and '.join(suggested)} that no class on this node uses. If you have renamed or moved "
        f"the class, put {lines} above it. {otherwise}"
    )


# The *twins* of a key differ from it only in which parts are strings, because an id that has passed
# through a URL or through JSON comes back as a string. So ``7`` and ``"7"`` are twins, and so are a
# UUID and its string, and ``("eu", 7)`` and ``("eu", "7")``.


def twins_of(key: Any) -> list[Any]:
    """Return the twins of a plain key.

    For a tuple with many ids, these are the twins that differ in the fewest ids, the twin that has
    only strings, and the twin that has none.
    """
    if not is_tuple(key):
        twin = _converted(key)
        return [] if twin is None else [twin]
    parts = [*_parts(key)]
    converted = {at: x for at, part in enumerate(parts) if (x := _converted(part)) is not None}
    sizes = range(1, len(converted) + 1)
    subsets = chain.from_iterable(combinations(converted, size) for size in sizes)
    to_strings = tuple(at for at in converted if type(parts[at]) is not str)
    from_strings = tuple(at for at in converted if type(parts[at]) is str)
    chosen = dict.fromkeys([*islice(subsets, MAX_COMBINATIONS), to_strings, from_strings])
    return [
        _rebuilt(key, (converted[at] if at in subset else part for at, part in enumerate(parts)))
        for subset in chosen
        if subset
    ]


def _parts(key: Any) -> Iterator[Any]:
    if is_tuple(key):
        for item in key:
            yield from _parts(item)
    else:
        yield key


def _rebuilt(key: Any, parts: Iterator[Any]) -> Any:
    return tuple(_rebuilt(item, parts) for item in key) if is_tuple(key) else next(parts)


def _converted(part: object) -> str | int | UUID | None:
    if isinstance(part, UUID) or (isinstance(part, int) and abs(part) < 10**MAX_LENGTH):
        return str(part)
    if isinstance(part, str) and len(part.removeprefix("-")) <= MAX_LENGTH:
        for kind in (int, UUID):
            with suppress(ValueError):
                if str(twin := kind(part)) == part:
                    return twin
    return None
