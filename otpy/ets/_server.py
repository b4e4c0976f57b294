"""The internals of ``ets``: a table, the tables of a node, and the process that only owns one."""

from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple, Required, TypedDict

from otpy import gen_server
from otpy._behaviours._internal_server import InternalServer
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, check_may_start, keywords
from otpy._behaviours.results import Ok
from otpy._inspection.answers import Subjects
from otpy._inspection.names import item
from otpy._runtime._current import current
from otpy._runtime.arguments import check_flag
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._system.thread_locks import RLock
from otpy.ets._machine import TYPES, NoRows, Rows
from otpy.terms.errors import BadArgument, NameTaken, NoTable
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text, pid_text
from otpy.terms.signals import Signal
from otpy.terms.texts import shown
from otpy.terms.values import is_whole

Name = str | type
ACCESS = ("public", "protected", "private")
MAX_TABLES = 50  # tables of one process that inspection shows


class Nobody:
    """The owner of a table after ``ets.delete``."""

    alive = False
    pid = None


NOBODY = Nobody()


class TableOptions(TypedDict, total=False):
    name: Required[Name]
    type: str
    keypos: int


class Table:
    """A table, as ``ets.new`` returns it; all functions of ``ets`` take it or its name.

    ``(Table, {"name": "prices"})`` is a child that owns a public table, so the rows outlive the
    servers that use it. Its other keywords are ``type`` and ``keypos``, as in ``ets.new``.
    """

    __slots__ = ("at", "data", "hidden", "lock", "name", "named", "owner", "shared")

    def __init__(
        self, name: Name, type: str, access: str, keypos: int, named: bool, owner: Process
    ) -> None:
        self.name = name
        self.shared = access == "public"
        self.hidden = access == "private"
        self.at = keypos - 1  # the index of the key in a row
        self.named = named
        self.owner: Process | Nobody = owner
        self.data: Rows = TYPES[type](self.at)
        self.lock = RLock()  # reentrant, because a destructor may use the table

    def __repr__(self) -> str:
        return f"Table({shown(self.name)})"

    @classmethod
    def start_link(cls, arg: TableOptions | AnyOptions, /) -> Pid:
        """Start a process that owns a public table, linked to the caller; return its pid."""
        check_may_start(cls, Table, "ets.Table")
        return gen_server.start_link(TableServer, _child_options(arg))

    @classmethod
    def child_spec(cls, arg: TableOptions | AnyOptions, /) -> ChildSpec:
        """Return the child specification of a table; its id is the table's name."""
        return ChildSpec(_child_options(arg).name, (cls.start_link, (arg,)))


class Options(NamedTuple):
    name: Any
    type: Any = "set"
    access: Any = "protected"
    keypos: Any = 1
    named_table: Any = False


def _child_options(arg: Any) -> Options:
    given = keywords("Table", "a table", arg, TableOptions)
    if "name" not in given:
        raise BadArgument(f"Table: {shown(given)} has no name")
    return checked(Options(**given, access="public", named_table=True))


def checked(options: Options) -> Options:
    """Return the options. Raises ``BadArgument`` and ``NotAName``."""
    name, kind, access, keypos, named_table = options
    local_key(name)
    if kind not in tuple(TYPES):  # also if it has no hash
        raise BadArgument(f"type={shown(kind)}; expected one of {', '.join(TYPES)}")
    if access not in ACCESS:
        raise BadArgument(f"access={shown(access)}; expected one of {', '.join(ACCESS)}")
    if not is_whole(keypos, 1):
        raise BadArgument(f"keypos={shown(keypos)}; expected a position, 1 or more")
    check_flag("named_table", named_table)
    return options


class TableServer(InternalServer[Table], kernel=True):
    """A process that owns a table and does nothing else."""

    title = "Table"

    def _otpy_callback_class(self) -> type:
        return Table

    def init(self, arg: Options) -> Any:
        loop: Any = current().server
        loop.name = arg.name  # only for inspection: the process has no name
        return Ok(create(arg))


class Owners:
    def __init__(self) -> None:
        self.tables: dict[Pid, dict[Table, None]] = {}
        self.named: dict[str, Table] = {}
        self.lock = RLock()  # guards changes to ``tables`` and ``named``

    def owner_of(self, name: str) -> Pid | None:
        return None if (table := self.named.get(name)) is None else table.owner.pid

    def take_name(self, table: Table, name: Name) -> None:
        """Give a table a name. The caller has the lock. Raises ``NameTaken``."""
        key = local_key(name)
        holder = self.named.get(key)
        if holder is not None and holder is not table and holder.owner.alive:
            raise NameTaken(f"{holder.owner.pid!r} has a table with the name {shown(name)}")
        self.named[key] = table

    def release_name(self, table: Table) -> None:
        """Free the name of a table. The caller has the lock."""
        key = local_key(table.name)
        if self.named.get(key) is table:
            del self.named[key]

    def forget(self, table: Table, pid: Pid) -> None:
        with self.lock:
            self.release_name(table)
            held = self.tables.get(pid, {})
            held.pop(table, None)
            if not held:
                self.tables.pop(pid, None)


def create(options: Options) -> Table:
    """Create a table that belongs to the current process. Raises ``NameTaken``."""
    me = current()
    node = me.node
    owners = node.own(Owners)
    if "ets" not in node.end_listeners:
        node.listings["table"] = partial(_list_named_tables, node)
        node.own(Subjects).details["tables"] = partial(_tables_of, owners)
        node.own(Subjects).owner_of_table = owners.owner_of
        node.end_listeners["ets"] = partial(ended, node, owners)
    table = Table(*options, me)
    with owners.lock:
        if table.named:
            owners.take_name(table, table.name)
        owners.tables.setdefault(me.pid, {})[table] = None
    if not me.alive:  # it may have ended before the table was listed
        ended(node, owners, me.pid)
        me.raise_dead()
    return table


def ended(node: Node, owners: Owners, pid: Pid) -> list[Signal]:
    if pid in owners.tables:
        with owners.lock:
            tables = owners.tables.pop(pid, {})
            for table in tables:
                owners.release_name(table)
        for table in tables:
            old, table.data = table.data, NoRows(end_of(table))
            node.disposal.free(old)
            del old
    return []


def find(table: Any, what: str) -> Table:
    if type(table) is Table:
        return table
    node = current().node
    found = node.own(Owners).named.get(table if type(table) is str else local_key(table))
    if found is None:
        local_key(table)  # raises if it cannot be a name
        raise NoTable(f"ets.{what}: there is no table {shown(table)} on {node.name}") from None
    return found


def readable(table: Any, what: str) -> Table:
    """Return a table that the current process may read. Raises ``NoTable``, ``BadArgument``."""
    found = find(table, what)
    if not found.owner.alive:
        raise NoTable(f"ets.{what}: {end_of(found)}")
    if found.hidden and current() is not found.owner:
        raise refused(found, what)
    return found


def writable(table: Any, what: str) -> Table:
    """Return a table that the current process may change. Raises ``NoTable``, ``BadArgument``."""
    me = current()  # raises if the process has ended, so that its code changes nothing
    try:  # look a name up directly, which is faster than calling ``find``
        found: Table = (
            me.node.owned[Owners].named[table] if type(table) is str else find(table, what)
        )
    except KeyError:
        found = find(table, what)
    if not found.owner.alive:
        raise NoTable(f"ets.{what}: {end_of(found)}")
    if not found.shared and me is not found.owner:
        raise refused(found, what)
    return found


def end_of(table: Table) -> str:
    """Return why a table does not exist any more."""
    pid = table.owner.pid
    why = "has been deleted" if pid is None else f"has ended with its owner, {pid!r}"
    return f"the table {shown(table.name)} {why}"


def refused(table: Table, what: str) -> BadArgument:
    access = "private" if table.hidden else "protected"
    return BadArgument(
        f"ets.{what}: the table {shown(table.name)} is {access}; expected a call by its owner, "
        f"{table.owner.pid!r}"
    )


def info_of(table: Table) -> dict[str, Any] | None:
    """Return the items of ``ets.info``, or None if the table does not exist any more."""
    if not table.owner.alive:
        return None
    data = table.data
    try:
        with table.lock:
            size = data.size()
    except NoTable:  # the owner has just ended
        return None
    return {
        "name": table.name,
        "owner": table.owner.pid,
        "size": size,
        "type": next(name for name, kind in TYPES.items() if kind is type(data)),
        "protection": "public" if table.shared else "private" if table.hidden else "protected",
        "keypos": table.at + 1,
        "named_table": table.named,
    }


def _list_named_tables(node: Node, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the tables that processes find by name; with ``own`` none: nobody leads one."""
    for table in [] if own else list(node.own(Owners).named.values()):
        if (about := info_of(table)) is not None:
            owner = pid_text(about["owner"])
            yield item(node, table.name, "table", leads=False, owner=owner, **_inspected(about))


def _tables_of(owners: Owners, proc: Process) -> list[dict[str, Any]]:
    tables = filter(None, map(info_of, list(owners.tables.get(proc.pid, ()))[:MAX_TABLES]))
    return [{"name": name_text(one["name"]), **_inspected(one)} for one in tables]


def _inspected(about: dict[str, Any]) -> dict[str, Any]:
    return {"rows": about["size"], "type": about["type"], "access": about["protection"]}
