"""The internals of a registry: its table, the servers of its partitions, its supervisor."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, Literal, Required, TypedDict, cast

from otpy import gen_server, process, supervisor
from otpy._behaviours._internal_server import InternalServer
from otpy._behaviours._machines.supervision import Strategy
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, check_keys, of_class
from otpy._behaviours.results import Ok
from otpy._runtime._current import THREAD, check_may_wait, current
from otpy._runtime.node import Node
from otpy._system.thread_locks import RLock
from otpy.registry._machine import DuplicateEntries, Entries, UniqueEntries, share
from otpy.supervisor import Supervisor
from otpy.terms.errors import BadArgument, NotRegistered
from otpy.terms.messages import Exit
from otpy.terms.names import local_key
from otpy.terms.patterns import exact
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import is_mapping, is_tuple, is_whole

Name = str | type
TABLE = "$registry"  # the key of the table in the process dictionary of the supervisor
ENTRIES_AT_ONCE = 1000  # a dead process's entries that are removed before other messages' turn
Keys = Literal["unique", "duplicate"]


@dataclass(slots=True, eq=False)
class Partition:
    """The entries of some processes, and the server that is linked to these processes."""

    entries: Entries
    lock: AbstractContextManager[Any]
    owner: Pid | None


class Table:
    __slots__ = ("kind", "listeners", "meta", "name", "partitions")

    def __init__(self, options: "dict[str, Any]") -> None:
        self.kind: str = options["keys"]
        self.name: Name = options["name"]
        self.listeners: tuple[Name, ...] = tuple(options["listeners"])
        self.meta: dict[Any, Any] = {exact(key): value for key, value in _pairs(options["meta"])}
        self.partitions: list[Partition] = []
        for _ in range(options["partitions"]):
            self.partitions.append(self._make(len(self.partitions), None))

    def _make(self, index: int, owner: Pid | None) -> Partition:
        if self.kind == "duplicate":
            return Partition(DuplicateEntries(), RLock(), owner)
        if index == 0:
            return Partition(UniqueEntries({}), RLock(), owner)
        first = self.partitions[0]
        assert isinstance(first.entries, UniqueEntries)
        return Partition(UniqueEntries(first.entries.table), first.lock, owner)

    def renew(self, index: int, owner: Pid | None) -> Partition:
        made = self.partitions[index] = self._make(index, owner)
        return made

    def of(self, pid: Pid) -> Partition:
        partitions = self.partitions
        if len(partitions) == 1:
            return partitions[0]
        return partitions[share(pid, len(partitions))]

    def readable(self) -> list[Partition]:
        """Return partitions with all entries; the first has all of them in a unique registry."""
        return self.partitions if self.kind == "duplicate" else self.partitions[:1]


class PartitionServer(InternalServer[Partition], kernel=True):
    title = "Registry"

    def init(self, arg: tuple[Table, int]) -> Any:
        process.flag(trap_exit=True)
        table, index = arg
        return Ok(table.renew(index, process.self_pid()))

    def handle_info(self, message: Any, state: Partition) -> None:
        match message:
            case Exit(Pid() as pid, _) | (str("$forget"), Pid() as pid):
                # A live process may have sent the exit signal itself, with ``process.exit``.
                if pid not in current().node.procs:
                    self.forget(pid, state)
            case _:
                super().handle_info(message, state)

    def forget(self, pid: Pid, state: Partition) -> None:
        """Remove entries of a dead process; if there are many, remove the rest later."""
        dropped: list[Any] = []
        with state.lock:
            more = state.entries.forget(pid, ENTRIES_AT_ONCE, dropped)
        if dropped:
            current().node.disposal.free(dropped)
        if more:
            process.send(process.self_pid(), ("$forget", pid))


class RegistryOptions(TypedDict, total=False):
    """The options in ``(Registry, {...})``."""

    keys: Required[Keys]
    name: Required[Name]
    partitions: int
    listeners: Sequence[Name]
    meta: Mapping[Any, Any] | Sequence[tuple[Any, Any]]


class Registry(Supervisor):
    """The supervisor of a registry. As a child: ``(Registry, {"keys": ..., "name": ...})``."""

    _otpy_takes_name = False  # its name is in its argument
    _otpy_via_module = "otpy.registry"

    def init(self, arg: dict[str, Any], /) -> Any:
        table = Table(arg)
        process.put(TABLE, table)
        children = [
            ChildSpec(name, (_start_partition, (name, table, index)), modules=(PartitionServer,))
            for index, name in enumerate(partition_names(table.name, arg["partitions"]))
        ]
        # All partitions of a unique registry share one dict, so they must restart together.
        strategy: Strategy = "one_for_all" if table.kind == "unique" else "one_for_one"
        return supervisor.init(children, strategy=strategy)

    @classmethod
    def start_link(cls, arg: RegistryOptions | AnyOptions | None = None, /) -> Pid:
        check_may_wait("registry.start_link")
        checked = cls._checked(arg)
        return supervisor.start_link(cls, checked, name=checked["name"])

    @classmethod
    def child_spec(cls, arg: RegistryOptions | AnyOptions | None, /) -> ChildSpec:
        if arg is None:  # as in ``supervisor.child_spec(Registry, id=..., start=...)``
            return of_class(cls, arg, type="supervisor")
        checked = cls._checked(arg)
        return ChildSpec(checked["name"], (Registry.start_link, (checked,)), type="supervisor")

    @staticmethod
    def _checked(arg: Any) -> dict[str, Any]:
        if not is_mapping(arg):
            raise BadArgument(f"Registry: {shown(arg)}; expected a dict with keys and name")
        check_keys("Registry", arg, RegistryOptions)
        return options(**arg)


def _start_partition(name: str, table: Table, index: int) -> Pid:
    table.renew(index, None)  # before the name of the new server is registered
    return gen_server.start_link(PartitionServer, (table, index), name=name)


def partition_names(name: Name, partitions: int) -> list[str]:
    return [f"{local_key(name)}.PIDPartition{index}" for index in range(partitions)]


def _pairs(meta: object) -> list[tuple[Any, Any]]:
    pairs = list(meta.items()) if is_mapping(meta) else meta
    if isinstance(pairs, (list, tuple)):
        given = cast("Sequence[Any]", pairs)
        if all(is_tuple(pair) and len(pair) == 2 for pair in given):
            return list(given)
    raise BadArgument(f"expected meta= to be a dict or a list of pairs, got: {shown(meta)}")


def options(
    *, keys: Any, name: Any, partitions: Any = 1, listeners: Any = (), meta: Any = ()
) -> dict[str, Any]:
    if keys not in ("unique", "duplicate"):
        raise BadArgument(f"expected keys= to be 'unique' or 'duplicate', got: {shown(keys)}")
    if not is_whole(partitions, 1):
        raise BadArgument(
            f"expected partitions= to be a positive integer, got: {shown(partitions)}"
        )
    if not isinstance(listeners, (list, tuple)) or not all(
        isinstance(listener, (str, type)) for listener in cast("Sequence[Any]", listeners)
    ):
        raise BadArgument(
            f"expected listeners= to be a list of local names, got: {shown(listeners)}"
        )
    for partition in partition_names(name, partitions)[-1:]:
        local_key(partition)  # raises if the registry's name makes this one too long
    for key, _ in _pairs(meta):
        exact(key)
    return {
        "keys": keys,
        "name": name,
        "partitions": partitions,
        "listeners": listeners,
        "meta": meta,
    }


def find(node: Node, name: Name) -> Table:
    key = name if type(name) is str else local_key(name)
    pid = node.names.table.get(key)
    proc = node.procs.get(pid) if pid is not None else None
    dictionary = proc.dictionary if proc is not None else None
    found = dictionary.get(TABLE) if dictionary else None
    if found is None:
        raise NotRegistered(f"unknown registry: {shown(name)}")
    table: Table = found
    return table


def here(name: Name) -> tuple[Node, Table]:
    """Return the current process's node and its registry with this name."""
    me = THREAD.proc
    if me is None or me.sched is None:
        me = current()
    elif not me.alive:
        me.raise_dead()
    return me.node, find(me.node, name)
