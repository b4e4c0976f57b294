"""Finds the row of a durable server whose class goes by several names.

The class ``Cart`` of cart.py is ``__main__:Cart`` when the file runs as a script, and ``cart:Cart``
when it is imported. A server prefers the row with the name that its class has in this program.
Otherwise it uses a row with one of the other names, and does not rename that row. Since every
script is ``__main__``, a server falls back to a ``__main__`` row only if the row's *marks* identify
the file of its class (``scripts.py``).
"""

import sys
from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from otpy.distribution.codec import DecodeError, decode, decoding, function_text
from otpy.distribution.codec._renaming import with_modules
from otpy.distribution.codec.format import NAMED, read, write
from otpy.distribution.codec.naming import former_modules, loaded, module_name
from otpy.horde._children.reports import LOG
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
from otpy.horde._storage.task_rows import remove_row
from otpy.runtime._mistakes import warning_named
from otpy.terms.errors import NotSendable, StoreError

# A node remembers the class name of the row at which a page of a listing has ended. This is the
# maximum number of remembered rows.
MAX_CURSORS = 1_000
MAX_PAGE = 200  # rows that a listing reads at a time under an alternative name of a class
Found = StateRow | StoreError | None


def name_in(identity: bytes) -> str:
    """Return the ``module:qualname`` in the identity of a key."""
    name: str = read(PARTS.decode(identity)[1])[1]
    return name


def renamed(identity: bytes, name: str) -> bytes:
    """Return the identity of the same key under another name of its class."""
    code, _, key = PARTS.decode(identity)
    return write((code, (NAMED, name), key))


def is_of_script(name: str) -> bool:
    """Return whether a class name belongs to a script, as ``__main__:Cart`` does."""
    return name.partition(":")[0] in MAIN


class ClassNames(NamedTuple):
    """The names under which a class may have rows, beginning with its name in this program."""

    names: list[str]
    marks: frozenset[str]

    def owns(self, name: str, marks: frozenset[str]) -> bool:
        """Return whether a row that was saved under the class name ``name`` belongs to this class.

        For a ``__main__`` name, ``marks`` are the digests that identify the script's file.
        """
        if name == self.names[0]:
            return True
        return name in self.names and (not is_of_script(name) or bool(marks & self.marks))


class RowNames:
    """Maps classes to rows and back, for one horde. Any process of the node may use it."""

    def __init__(self, horde: str) -> None:
        self.horde = horde
        # While a child of ``multiprocessing`` is loading the script, the script's only module name
        # is ``__mp_main__``.
        self.script = import_names("__main__") or import_names("__mp_main__")
        self.classes: dict[type, ClassNames] = {}
        self.warned: set[str] = set()
        self.cursors: OrderedDict[bytes, str] = OrderedDict()
        self.by_mark: dict[str, str] = {}
        self.indexed = 0  # the number of loaded modules when ``by_mark`` was made

    def of(self, cls: type) -> ClassNames:
        """Return the names of a class. Raises ``NotSendable``."""
        if cls not in self.classes:
            own = function_text(cls)
            module, _, qualname = own.partition(":")
            modules = self._file_of(cls)
            # ``@formerly`` has given the class another module's name.
            if module not in (*modules, *MAIN):
                modules = [module]
            names = dict.fromkeys([own, *(f"{one}:{qualname}" for one in (*modules, *MAIN))])
            self.classes[cls] = ClassNames([*names], marks_of(*modules))
        return self.classes[cls]

    def _file_of(self, cls: type) -> list[str]:
        return self.script if cls.__module__ in MAIN else import_names(cls.__module__)

    def warn(self, kind: str, subject: str, text: str) -> None:
        """Log "the horde NAME" followed by ``text``, at most once for each ``subject``."""
        if subject not in self.warned:
            self.warned.add(subject)
            LOG.warning("the horde %s %s", self.horde, text, extra=warning_named(kind))

    # Finding the row of one server.

    def identities(self, cls: type, identity: bytes) -> list[bytes]:
        """Return a server's identity under each name of its class, beginning with ``identity``."""
        return [*dict.fromkeys([identity, *(renamed(identity, x) for x in self.of(cls).names)])]

    def owned(
        self, cls: type, identities: Sequence[bytes], rows: Sequence[Found]
    ) -> dict[bytes, StateRow | StoreError]:
        """Return the ``rows`` that belong to the server, by identity. The server uses the first."""
        found = {x: row for x, row in zip(identities, rows, strict=True) if row is not None}
        tags = {x: row.tag if isinstance(row, StateRow) else "" for x, row in found.items()}
        return {one: found[one] for one in self._owned(cls, identities, tags)}

    def _owned(
        self, cls: type, identities: Sequence[bytes], tags: Mapping[bytes, str | None]
    ) -> list[bytes]:
        names = self.of(cls)
        owned: list[bytes] = []
        for identity in identities:
            if (tag := tags.get(identity)) is None:
                continue
            name = name_in(identity)
            marks = owner_marks(tag)
            if identity == identities[0] or names.owns(name, marks):
                owned.append(identity)
                if marks and cls.__module__ in MAIN and not marks & names.marks:
                    self._warn_of_shared(name)
            else:
                self._warn_of_uncertain(name, names.names[0])
        if len(owned) > 1:
            self._warn_of_both(*owned)
        return owned

    def _warn_of_shared(self, name: str) -> None:
        self.warn(
            "rows_shared_with_another_script",
            f"shared {name}",
            f"uses rows of {name} that a script with another file name has saved. If that script "
            "is another program, give the two hordes different names. Rows stay under the old "
            "name, so the servers of the horde that you rename begin again with new states",
        )

    def _warn_of_uncertain(self, name: str, own: str) -> None:
        self.warn(
            "unused_rows_of_another_script",
            name,
            f"has rows of {name}, which may belong to another script, so {own} does not use them. "
            f'If the rows belong to this class, put @formerly("{name}") above the class. Do not '
            "do so otherwise, because both scripts would overwrite each other's states",
        )

    def _warn_of_both(self, used: bytes, unused: bytes, *_: bytes) -> None:
        self.warn(
            "rows_under_two_names",
            f"both {name_in(used)}",
            f"has rows of both {name_in(used)} and {name_in(unused)} for the same keys, such as "
            f"{read(PARTS.decode(used)[2])!r:.200}, because the file was run in two ways. This "
            "program uses the rows with the first name. Compare the two states before you delete "
            "either row from the table otpy_keys, because changes that were saved only in the "
            "deleted row are lost",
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
        """Return a row's contents, with class names translated to those of this program.

        Raises ``DecodeError``.
        """
        modules = {one: "__main__" for one in self.script if one not in sys.modules}
        modules |= dict.fromkeys(self._file_of(cls), cls.__module__)
        if b"_main__:" in row.state:
            modules |= dict.fromkeys(MAIN, self._writer(cls, identity, row.tag))
        changed = {old: new for old, new in modules.items() if old != new}
        body = unpacked(row.state, row.alarm)
        return (
            converted(body, partial(decoding, partial(with_modules, changed))) if changed else body
        )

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
        """Return the loaded class of a row that was saved under the class name ``name``, or None.

        For a ``__main__`` name, ``marks`` are the digests that identify the script's file.
        """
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
            raise DecodeError(
                "the server's row belongs to another script; give each horde a name of its own. "
                "The servers of the horde that you rename begin again with new states"
            )
        return child

    # Database queries, which run in a worker of the ``TableQueue``.

    def rows_of(self, table: Table, identity: bytes) -> list[bytes]:
        """Return the identities of a server's existing rows.

        If the class is not loaded, its other names are unknown, so only ``identity`` is tried.
        """
        cls = self.class_of(name_in(identity), frozenset())
        if cls is None:
            return [identity] if table.load([identity]) != [None] else []
        identities = self.identities(cls, identity)
        return [*self.owned(cls, identities, table.load(identities))]

    def remove(self, table: Table, identity: bytes) -> None:
        """Delete all rows of a server, even if they cannot be read."""
        for one in reversed(self.rows_of(table, identity)):
            remove_row(table, one, self.class_of(name_in(identity), frozenset()))

    def keys(self, table: Table, cls: type, after: bytes | None, limit: int) -> list[bytes]:
        """Return a page of the identities of a class's servers, with this program's class name.

        The listing goes through the names of the class one after another.
        """
        names = self.of(cls).names
        first = names[0] if after is None else self._name_of_cursor(table, after)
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
        """Return the identities in ``page`` whose rows a server of ``cls`` would load.

        All identities in ``page`` have the same class name.
        """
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

    def _name_of_cursor(self, table: Table, identity: bytes) -> str:
        return self.cursors.get(identity) or name_in([*self.rows_of(table, identity), identity][0])
