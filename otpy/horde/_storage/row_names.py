"""Finds the row of a durable server whose class goes by several names.

The class ``Cart`` of cart.py is ``__main__:Cart`` when the file runs as a script, and ``cart:Cart``
when it is imported. A class with ``@formerly`` also has each of the names that it declares. A
server uses the row that it finds under any of these names, and does not rename that row. Since
every script is ``__main__``, a ``__main__`` row belongs to a class only if the row's *marks*
identify the file of that class (``scripts.py``), or if the class declares that name.
"""

import sys
from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from otpy._distribution.codec import DecodeError, decode, decoding, function_text
from otpy._distribution.codec._renaming import with_modules
from otpy._distribution.codec.format import NAMED, read, write
from otpy._distribution.codec.naming import former_modules, former_names, loaded, module_name
from otpy.horde._routing.key_values import KeyedChild
from otpy.horde._storage.row_body import Body, converted, unpacked
from otpy.horde._storage.scripts import (
    MAIN,
    import_names,
    marks_of,
    owner_marks,
    tag_suffix,
    writer_marks,
)
from otpy.horde._storage.table import PARTS, Due, StateRow, Table
from otpy.terms.errors import NotSendable, StoreError
from otpy.terms.plain import class_name

MAX_CURSORS = 1_000  # the most last rows of pages whose class names a node remembers
MAX_PAGE = 200  # rows that a listing reads at a time under an alternative name of a class
Found = StateRow | StoreError | None


def name_in(identity: bytes) -> str:
    name: str = read(PARTS.decode(identity)[1])[1]
    return name


def renamed(identity: bytes, name: str) -> bytes:
    code, _, key = PARTS.decode(identity)
    return write((code, (NAMED, name), key))


def tags_of(rows: Mapping[bytes, Found]) -> dict[bytes, str]:
    """Return the tag of each row that exists, by its identity. A damaged row has an empty tag."""
    found = ((x, row) for x, row in rows.items() if row is not None)
    return {x: row.tag if isinstance(row, StateRow) else "" for x, row in found}


def loaded_rows(table: Table, identities: list[bytes]) -> dict[bytes, Found]:
    return dict(zip(identities, table.load(identities) if identities else (), strict=True))


def is_of_script(name: str) -> bool:
    return name.partition(":")[0] in MAIN


def declaration(cls: type, name: str) -> str:
    """Return the ``@formerly`` line that gives a class ``name`` as well as its declared names."""
    names = [f'"{one}"' for one in dict.fromkeys([name, *reversed(former_names(cls))])]
    return f"@formerly({names[0]})" if len(names) == 1 else f"@formerly([{', '.join(names)}])"


class ClassNames(NamedTuple):
    """The names under which a class may have rows, beginning with the name of its new rows."""

    names: list[str]
    marks: frozenset[str]  # the marks that the class writes
    file_marks: frozenset[str]  # the marks of all files in which the class has been
    present: str  # the name that the class would have without ``@formerly``
    declared: tuple[str, ...]

    @property
    def is_pinned(self) -> bool:
        """True if the class declares its present name, and so says that it replaces no other."""
        return self.present in self.declared

    def owns(self, name: str, marks: frozenset[str]) -> bool:
        if name not in self.names:
            return False
        if not is_of_script(name) or name in self.declared:
            return True
        return bool(marks & self.file_marks) if marks else name == self.names[0]


def _is_other_class(cls: type, name: str) -> bool:
    """Return whether another class has taken a name that ``cls`` once had."""
    with suppress(DecodeError):
        return loaded(name) is not cls
    return False


class RowNames:
    """Maps classes to rows and back, for one horde. Any process of the node may use it."""

    def __init__(self, horde: str) -> None:
        self.horde = horde
        # While a child of ``multiprocessing`` loads the script, its only name is ``__mp_main__``.
        self.script = import_names("__main__") or import_names("__mp_main__")
        self.classes: dict[type, ClassNames] = {}
        self.cursors: OrderedDict[bytes, str] = OrderedDict()
        self.by_mark: dict[str, str] = {}
        self.indexed = 0  # the number of loaded modules when ``by_mark`` was made

    def of(self, cls: type) -> ClassNames:
        """Return the names of a class. Raises ``NotSendable``."""
        if cls not in self.classes:
            own = function_text(cls)
            present = f"{module_name(cls.__module__)}:{cls.__qualname__}"
            declared = former_names(cls)
            later = [x for x in (*declared, present) if not _is_other_class(cls, x)]
            names: list[str] = []
            files: list[str] = []
            for name in (own, *later):
                modules = self._modules_of_name(cls, name)
                qualname = name.partition(":")[2]
                names += [name, *(f"{one}:{qualname}" for one in (*modules, *MAIN))]
                files += modules
            marks = marks_of(*self._modules_of_name(cls, own))
            self.classes[cls] = ClassNames(
                [*dict.fromkeys(names)], marks, marks_of(*files), present, declared
            )
        return self.classes[cls]

    def _modules_of_name(self, cls: type, name: str) -> list[str]:
        """Return the module names of the file in which a class was while it had ``name``."""
        module = name.partition(":")[0]
        modules = self._file_of(cls)
        return modules if module in (*modules, *MAIN) else [module]

    def _file_of(self, cls: type) -> list[str]:
        return self.script if cls.__module__ in MAIN else import_names(cls.__module__)

    # Finding the row of one server.

    def identities(self, cls: type, identity: bytes) -> list[bytes]:
        """Return a server's identity under each name of its class, beginning with ``identity``."""
        return [*dict.fromkeys([identity, *(renamed(identity, x) for x in self.of(cls).names)])]

    def owned(self, cls: type, rows: Mapping[bytes, Found]) -> dict[bytes, Found]:
        """Return those of ``rows`` that belong to the server. ``rows`` has all its identities."""
        return {one: rows[one] for one in self._owned(cls, [*rows], tags_of(rows))}

    def _owned(
        self, cls: type, identities: Sequence[bytes], tags: Mapping[bytes, str | None]
    ) -> list[bytes]:
        owned: list[bytes] = []
        for identity in identities:
            if (tag := tags.get(identity)) is None:
                continue
            marks = owner_marks(tag)
            # With ``python -m``, an alarm starts a server under the name of its unmarked row.
            is_requested = identity == identities[0] and not marks
            if is_requested or self.of(cls).owns(name_in(identity), marks):
                owned.append(identity)
        return owned

    def script_refusal(self, cls: type, name: str) -> str:
        return (
            f"the saved states of {name} may belong to another script. If they belong to "
            f"{class_name(cls)}, for example because you have renamed its file, put "
            f"{declaration(cls, name)} above the class. If the other script is a different "
            "program, give this program's horde another name, under which its servers begin with "
            "new states"
        )

    def suffix(self, cls: type, own: bytes, identity: bytes, state: bytes) -> str:
        """Return the suffix of a new tag, which records the script that ``__main__`` stands for.

        ``own`` is the identity of the saving server, and ``identity`` is the identity of its row.
        """
        has_owner = b"_main__:" in identity and is_of_script(name_in(identity))
        # With ``python -m``, an alarm can start a server under the row's ``__main__`` class name
        # even though the row does not record which script it belongs to. In that case the server
        # must not record its own file as the row's owner.
        has_owner = has_owner and name_in(own) == self.of(cls).names[0]
        owner = self.of(cls).marks if has_owner else frozenset[str]()
        return tag_suffix(owner, marks_of(*self.script) if b"_main__:" in state else frozenset())

    def body(self, cls: type, identity: bytes, row: StateRow) -> Body:
        """Return a row's contents with the class names of this program. Raises ``DecodeError``."""
        modules = {one: "__main__" for one in self.script if one not in sys.modules}
        modules |= dict.fromkeys(self._file_of(cls), cls.__module__)
        if b"_main__:" in row.state:
            modules |= dict.fromkeys(MAIN, self._writer(cls, identity, row.tag))
        changed = {old: new for old, new in modules.items() if old != new}
        body = unpacked(row.state, row.alarm)
        translate = partial(decoding, partial(with_modules, changed))
        return converted(body, translate) if changed else body

    def _writer(self, cls: type, identity: bytes, tag: str) -> str:
        """Return the module name that this program uses for the script that saved a row."""
        marks = writer_marks(tag)
        if is_of_script(name_in(identity)) and marks == owner_marks(tag):
            return cls.__module__
        if marks & self.of(cls).marks:
            return cls.__module__
        return next(iter(self._modules(marks)), "__main__")

    # Finding the class of a row.

    def _modules(self, marks: frozenset[str]) -> list[str]:
        """Return this program's module names for the file that the digests ``marks`` identify."""
        if marks and self.indexed != len(sys.modules):
            count = len(sys.modules)
            names = [*sys.modules.copy(), *former_modules()]
            self.by_mark = {mark: name for name in sorted(names) for mark in marks_of(name)}
            self.indexed = count
        found = [self.by_mark[mark] for mark in sorted(marks) if mark in self.by_mark]
        return [module_name("__main__"), *found] if marks & marks_of(*self.script) else found

    def class_of(self, name: str, marks: frozenset[str]) -> type | None:
        """Return the loaded class that owns the rows with this class name and these marks."""
        module, _, qualname = name.partition(":")

        def modules() -> Iterator[str]:
            # The module in the row's name is nearly always right, so try it before searching.
            yield module
            yield from self._modules(marks if module in MAIN else marks_of(module))

        for one in modules():
            with suppress(DecodeError, NotSendable):
                cls = loaded(f"{one}:{qualname}")
                if isinstance(cls, type) and self.of(cls).owns(name, marks):
                    return cls
        return None

    def as_known_here(self, due: Due) -> Due:
        """Return a due alarm with its class renamed to the name that this program uses."""
        cls = self.class_of(name_in(due.identity), due.marks) if due.identity else None
        if cls is None:
            return due
        return due._replace(identity=renamed(due.identity, self.of(cls).names[0]))

    def child_of(self, due: Due) -> KeyedChild:
        """Return the class and the key of the server whose alarm is due. Raises ``DecodeError``."""
        child: KeyedChild = decode(due.identity)
        if due.marks and not self.of(child[0]).owns(name_in(due.identity), due.marks):
            raise DecodeError(self.script_refusal(child[0], name_in(due.identity)))
        return child

    # Database queries, which run in a worker of the ``TableQueue``.

    def keys(self, table: Table, cls: type, after: bytes | None, limit: int) -> list[bytes]:
        """Return a page of a class's identities under all its names, renamed to the first."""
        names = self.of(cls).names
        first = names[0] if after is None else self._name_of_cursor(table, cls, after)
        cursor = None if after is None else renamed(after, first)
        keys: list[bytes] = []
        for name in names[names.index(first) if first in names else 0 :]:
            size = limit if name == names[0] else min(limit, MAX_PAGE)
            while len(keys) < limit and (page := table.keys(write((NAMED, name)), cursor, size)):
                cursor = page[-1]
                used = [renamed(one, names[0]) for one in self.used(table, cls, page)]
                keys += used[: limit - len(keys)]
                if used:
                    self._remember_cursor(keys[-1], name)
            cursor = None
        return keys

    def used(self, table: Table, cls: type, page: list[bytes]) -> list[bytes]:
        """Return the identities in ``page``, which share a class name, that a server would load."""
        own = self.of(cls).names[0]
        if not page or name_in(page[0]) == own:
            return page
        groups = {one: self.identities(cls, renamed(one, own)) for one in page}
        identities = [one for group in groups.values() for one in group]
        (found,) = table.tags([[*map(table._id, identities)]])
        tags = dict(zip(identities, found, strict=True))
        return [one for one in page if self._owned(cls, groups[one], tags)[:1] == [one]]

    def _remember_cursor(self, identity: bytes, name: str) -> None:
        # The name cannot be looked up later, because the caller may delete the row between pages.
        self.cursors[identity] = name
        if len(self.cursors) > MAX_CURSORS:
            self.cursors.popitem(last=False)

    def _name_of_cursor(self, table: Table, cls: type, identity: bytes) -> str:
        if identity in self.cursors:
            return self.cursors[identity]
        rows = self.owned(cls, loaded_rows(table, self.identities(cls, identity)))
        return name_in(next(iter(rows), identity))
