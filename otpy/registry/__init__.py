"""Registries, which find the processes of one node by any hashable key.

For example, give your node the child ``registry.child_spec(name="rooms", keys="unique")``. A server
with ``name=Via(registry, ("rooms", 7))`` is then registered under the key 7. A process can also
call ``registry.register`` itself, and store a value with its *entry*. In a ``"unique"`` registry, a
key belongs to one process. In a ``"duplicate"`` registry, any number of processes can share a key.

A registry consists of a supervisor and one or more *partitions*, each of which is linked to the
processes whose entries it holds.

- A read never waits, and sees a snapshot. When ``register`` returns, every process sees the entry.
- By the time that anybody learns that a process has ended, its entries are gone and its unique keys
  are free. Only ``count`` may include it for an instant longer.
- If a partition crashes, its entries are lost, and their processes end unless they trap exits. In a
  unique registry, the other partitions restart too.
- The functions that you pass as guards, or to ``update_value`` or ``dispatch``, run in the calling
  process.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from otpy import process
from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime import waiting
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_flag, check_function
from otpy._runtime.process_state import Process
from otpy._runtime.threads import LockedProcess
from otpy.registry._machine import Entry, Row, UniqueEntries
from otpy.registry._server import Keys, Name, Partition, Registry, Table, find, here, options
from otpy.terms.errors import (
    AlreadyRegistered,
    BadArgument,
    CallExit,
    NoProcess,
    NotRegistered,
)
from otpy.terms.messages import Down, Exit
from otpy.terms.patterns import ANY, Var, clauses, exact, row_test, selected, value_test
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NORMAL, is_word
from otpy.terms.texts import shown
from otpy.terms.values import CalledBack, CalledForEffect, Pattern, is_tuple

MISSING = object()
Guards = Sequence[CalledBack[Callable[[Any], Any]]]
RowGuards = Sequence[CalledBack[Callable[[Any, Pid, Any], Any]]]

# Attributes that ``Via`` reads from a name service.
scope = "node"
waits = False


def start_link(
    *,
    keys: Keys,
    name: Name,
    partitions: int = 1,
    listeners: list[Name] | tuple[Name, ...] = (),
    meta: Mapping[Any, Any] | list[tuple[Any, Any]] | tuple[tuple[Any, Any], ...] = (),
) -> Pid:
    """Start a registry linked to the caller; return its supervisor's pid.

    ``keys`` is "unique" or "duplicate". ``listeners`` are local names of processes that receive
    ``("register", name, key, pid, value)`` and ``("unregister", name, key, pid)``. Raises
    ``BadArgument``, ``NotAName`` and ``AlreadyStarted``; in a coroutine ``WouldBlockLoop``.
    ``Registry.start_link/1``.
    """
    current_for_blocking("registry.start_link")
    return Registry.start_link(
        options(keys=keys, name=name, partitions=partitions, listeners=listeners, meta=meta)
    )


def child_spec(
    *,
    keys: Keys,
    name: Name,
    partitions: int = 1,
    listeners: list[Name] | tuple[Name, ...] = (),
    meta: Mapping[Any, Any] | list[tuple[Any, Any]] | tuple[tuple[Any, Any], ...] = (),
) -> ChildSpec:
    """Return the child specification of a registry; its id is the registry's name.

    Arguments and exceptions are those of ``start_link``.
    """
    return Registry.child_spec(
        options(keys=keys, name=name, partitions=partitions, listeners=listeners, meta=meta)
    )


# Registering.


def register(registry: Name, key: Any, value: Any) -> Pid:
    """Register the calling process under ``key``, and store ``value`` with the entry.

    The caller is linked to the process of one of the registry's partitions, whose pid is returned.
    In Elixir, this is ``Registry.register/3``.

    Raises ``AlreadyRegistered`` if the registry is unique and a live process has the key, even if
    that is the caller. Raises ``BadArgument`` for an unhashable key, ``NotRegistered`` if there is
    no such registry, and ``NoProcess`` while the registry restarts.
    """
    me = current()
    return _register(me, find(me.node, registry), key, value)


def _register(me: Process, table: Table, key: Any, value: Any) -> Pid:
    pid = me.pid
    procs = me.node.procs
    partition = table.of(pid)
    owner = partition.owner
    links = me.links
    if owner is None or links is None or owner not in links:
        holder = partition.entries.holder(key, procs)
        if holder is not None:
            raise AlreadyRegistered(key, holder)
        if owner is None or owner not in procs:
            raise NoProcess(f"the registry {table.name!r} is being restarted")
        process.link(owner)
    # The partition's process learns of a death only when the send lock is free. So it removes all
    # that was written before, and nothing is written after.
    if isinstance(me, LockedProcess):
        with me.send_lock, partition.lock:
            if not me.alive:
                me.raise_dead()
            holder = partition.entries.add(key, pid, value, procs)
    else:
        with partition.lock:
            holder = partition.entries.add(key, pid, value, procs)
    if holder is not None:
        _leave(pid, partition)
        raise AlreadyRegistered(key, holder)
    if table.listeners:
        _notify_listeners(me, table, ("register", table.name, key, pid, value))
    return owner


def _leave(pid: Pid, partition: Partition) -> None:
    if partition.owner is not None and pid not in partition.entries.owned:
        process.unlink(partition.owner)


def _notify_listeners(me: Process, table: Table, event: tuple[Any, ...]) -> None:
    node = me.node
    for listener in table.listeners:
        pid = node.names.whereis(listener)
        proc = node.procs.get(pid) if pid is not None else None
        if proc is not None:
            node.delivery.put(me, proc, event)


def unregister(registry: Name, key: Any) -> None:
    """Remove the current process's entries of ``key``, if it has any: ``Registry.unregister/2``."""
    _unregister(registry, key, None)


def unregister_match(registry: Name, key: Any, pattern: Pattern, guards: Guards = ()) -> None:
    """Remove the current process's entries of ``key`` whose values match.

    Patterns and guards are those of ``match``. ``Registry.unregister_match/4``.
    """
    _unregister(registry, key, value_test(pattern, guards))


def _unregister(registry: Name, key: Any, test: Callable[[Any], bool] | None) -> None:
    me = current()
    table = find(me.node, registry)
    pid = me.pid
    partition = table.of(pid)
    entries = partition.entries
    # ``test`` calls users' functions, so it runs before the lock is taken. Meanwhile the entries
    # stay the same, because only the process itself changes them.
    numbers = (
        None
        if test is None
        else [number for number, value in entries.held(key, pid) if test(value)]
    )
    with partition.lock:
        gone = entries.drop(key, pid, numbers)
    if gone:
        _leave(pid, partition)
    if table.listeners and (gone or test is None):
        _notify_listeners(me, table, ("unregister", table.name, key, pid))


def update_value(
    registry: Name, key: Any, callback: CalledBack[Callable[[Any], Any]]
) -> tuple[Any, Any]:
    """Replace the current process's value of ``key`` by ``callback(value)``.

    Returns ``(new, old)``. Raises ``NotRegistered`` if the process does not have the key, and
    ``BadArgument`` if the registry is duplicate or ``callback`` is not a function.
    ``Registry.update_value/3``.
    """
    check_function("registry.update_value", callback)
    me = current()
    table = find(me.node, registry)
    partition = table.of(me.pid)
    entries = partition.entries
    if not isinstance(entries, UniqueEntries):
        raise BadArgument("registry.update_value is not supported for duplicate registries")
    held = entries.held(key, me.pid)
    if not held:
        raise NotRegistered(f"{me.pid!r} has not registered {shown(key)} in {shown(registry)}")
    old = held[0][1]
    new = callback(old)
    current()  # raises if the process was ended meanwhile
    with partition.lock:
        entries.replace(key, me.pid, new)
    return new, old


# Looking up.


def lookup(registry: Name, key: Any) -> list[Entry]:
    """Return ``(pid, value)`` for each live entry of ``key``: ``Registry.lookup/2``."""
    node, table = here(registry)
    partitions = table.partitions
    if table.kind == "unique" or len(partitions) == 1:
        return partitions[0].entries.lookup(key, node.procs)
    return [entry for part in partitions for entry in part.entries.lookup(key, node.procs)]


def keys(registry: Name, pid: Pid) -> list[Any]:
    """Return the keys of a process, each as often as it has entries: ``Registry.keys/2``."""
    node, table = here(registry)
    return table.of(pid).entries.keys_of(pid) if _pid("keys", pid) in node.procs else []


def values(registry: Name, key: Any, pid: Pid) -> list[Any]:
    """Return the values that a process has under ``key``: ``Registry.values/3``."""
    node, table = here(registry)
    if _pid("values", pid) not in node.procs:
        return []
    return [value for _, value in table.of(pid).entries.held(key, pid)]


def _pid(what: str, value: object) -> Pid:
    if not isinstance(value, Pid):
        raise BadArgument(f"registry.{what}: {shown(value)}; expected a Pid")
    return value


def match(registry: Name, key: Any, pattern: Pattern, guards: Guards = ()) -> list[Entry]:
    """Return ``(pid, value)`` for each entry of ``key`` whose value matches: ``Registry.match/4``.

    ``key`` is a plain key. The pattern applies to the value, and is one of these:

    - ``ANY`` matches every value.
    - ``Var(name)`` also matches every value, but if the name occurs twice, the two values must be
      the same.
    - A class matches its instances.
    - A function gets the value, and matches if it returns true.
    - A tuple of patterns matches a tuple, element by element.
    - Anything else must equal the value. Here 1, 1.0 and True count as different.

    ``guards`` are further functions that get the value and must return true. If one of your
    functions raises, the exception reaches the caller.
    """
    test = value_test(pattern, guards)
    return [entry for entry in lookup(registry, key) if test(entry[1])]


def count_match(registry: Name, key: Any, pattern: Pattern, guards: Guards = ()) -> int:
    """Return the number of entries that ``match`` would return: ``Registry.count_match/4``."""
    return len(match(registry, key, pattern, guards))


def count(registry: Name) -> int:
    """Return the number of entries: ``Registry.count/1``."""
    return sum(part.entries.size() for part in here(registry)[1].readable())


def select(registry: Name, spec: Sequence[tuple[Pattern, RowGuards, CalledBack[Any]]]) -> list[Any]:
    """Search all entries, and return a result for each match: ``Registry.select/2``.

    ``spec`` is a list of clauses, and the first clause that matches an entry applies. A clause is
    ``(pattern, guards, body)``:

    - ``pattern`` is ``ANY``, or a tuple ``(key, pid, value)`` of patterns as in ``registry.match``.
    - ``guards`` is a list of functions that get the key, the pid and the value, and must return
      true.
    - ``body`` gives the result. It is a function with the same three parameters, a ``Var`` from the
      pattern, a tuple that contains such variables, or a constant.

    For example, ``[((Var("key"), ANY, ANY), [], Var("key"))]`` selects all keys. Raises
    ``BadArgument`` for an invalid ``spec``.
    """
    made = clauses("registry.select", spec, 3, 3)
    return [result for row in _rows(registry) for result in selected(made, row)]


def count_select(registry: Name, spec: Sequence[tuple[Pattern, RowGuards]]) -> int:
    """Return the number of entries that match a clause of ``spec``: ``Registry.count_select/2``.

    A clause is ``(pattern, guards)``, as in ``select``.
    """
    made = clauses("registry.count_select", spec, 2, 3)
    return sum(map(row_test(made), _rows(registry)))


def _rows(registry: Name) -> Iterator[Row]:
    node, table = here(registry)
    for part in table.readable():
        yield from part.entries.rows(node.procs)


# Dispatching.


def dispatch(
    registry: Name,
    key: Any,
    fn: CalledForEffect[Callable[[list[Entry]], Any]],
    *,
    parallel: bool = False,
) -> None:
    """Call ``fn([(pid, value), ...])`` in the caller for each partition that has ``key``.

    With ``parallel=True`` and several partitions of a duplicate registry, each call runs in a
    process of its own, linked to the caller. If one of them crashes and the caller traps exits,
    ``CallExit`` is raised. In a coroutine ``parallel=True`` raises ``WouldBlockLoop``.
    ``Registry.dispatch/4``.
    """
    if not callable(fn):
        raise BadArgument(f"registry.dispatch: {shown(fn)}; expected a function of a list")
    check_flag("parallel", parallel)
    me = current_for_blocking("registry.dispatch") if parallel else current()
    table, procs = find(me.node, registry), me.node.procs
    if parallel and table.kind == "duplicate" and len(table.partitions) > 1:
        _dispatch_in_parallel(
            me, [part.entries.lookup(key, procs) for part in table.partitions], fn
        )
        return
    for part in list(table.readable()):
        entries = part.entries.lookup(key, procs)
        if entries:
            fn(entries)


def _dispatch_in_parallel(
    me: Process, parts: list[list[Entry]], fn: Callable[[list[Entry]], Any]
) -> None:
    def work(entries: list[Entry]) -> None:
        fn(entries)
        process.unlink(me.pid)  # a caller that traps exits must not get an ``Exit`` for success

    green = me.kind == "green"
    started = [
        process.spawn(work, entries, link=True, monitor=True, green=green)
        for entries in parts
        if entries
    ]
    failed = [reason for pid, ref in started if not is_word(reason := _ended(pid, ref), NORMAL)]
    if failed:
        raise CallExit(failed[0], ("registry", "dispatch", (fn,)))


def _ended(pid: Pid, ref: Ref) -> Any:
    with waiting.Awaiting(current(), [ref]):
        down: Down = waiting.receive_answer((ref,), (Down,))
    if not is_word(down.reason, NORMAL):
        waiting.take_answer(current(), (pid,), (Exit,))  # none if it had unlinked itself
    return down.reason


# Metadata.


def meta(registry: Name, key: Any) -> Any:
    """Return the registry's metadata of ``key``: ``Registry.meta/2``. Raises ``NotRegistered``."""
    found = here(registry)[1].meta.get(exact(key), MISSING)
    if found is MISSING:
        raise NotRegistered(f"the registry {shown(registry)} has no metadata {shown(key)}")
    return found


def put_meta(registry: Name, key: Any, value: Any) -> None:
    """Set metadata: ``Registry.put_meta/3``."""
    here(registry)[1].meta[exact(key)] = value


def delete_meta(registry: Name, key: Any) -> None:
    """Remove metadata, if there is any: ``Registry.delete_meta/2``."""
    here(registry)[1].meta.pop(exact(key), None)


# Names: ``Via(registry, (name, key))`` or ``Via(registry, (name, key, value))``.


def _via(name: Any) -> tuple[Process, Table, Any]:
    if not is_tuple(name) or len(name) not in (2, 3):
        raise _bad_via(name)
    me = current()
    table = find(me.node, name[0])
    if table.kind != "unique":
        raise _no_name()
    return me, table, name[1]


def _bad_via(name: object) -> BadArgument:
    return BadArgument(f"Via(registry, {shown(name)}): expected (name, key) or (name, key, value)")


def _no_name() -> BadArgument:
    return BadArgument("Via(registry, ...) is not supported for duplicate registries")


def register_name(name: tuple[Any, ...], pid: Pid) -> bool:
    """Register the calling process, ``pid``, and return whether the key was free.

    ``name`` is a tuple such as ``("rooms", 7)``, with the registry and the key. otpy calls this
    function for you when a server starts with ``name=Via(registry, name)``.
    """
    me, table, key = _via(name)
    if pid != me.pid:
        raise BadArgument(f"register_name({shown(name)}, {pid!r}): a process registers itself only")
    try:
        _register(me, table, key, name[2] if len(name) == 3 else None)
    except AlreadyRegistered:
        return False
    return True


def unregister_name(name: tuple[Any, ...]) -> None:
    """Remove the entry of the current process, as ``unregister`` does."""
    key = _via(name)[2]
    unregister(name[0], key)


def whereis_name(name: tuple[Any, ...]) -> Pid | None:
    """Return the live process for ``name``, which is ``(registry, key)``, or None."""
    if not is_tuple(name) or not 2 <= len(name) <= 3:
        raise _bad_via(name)
    node, table = here(name[0])
    if table.kind != "unique":
        raise _no_name()
    return table.partitions[0].entries.holder(name[1], node.procs)


def send(name: tuple[Any, ...], message: Any) -> Pid:
    """Send to the process that has the key and return its pid. Raises ``NotRegistered``."""
    pid = whereis_name(name)
    if pid is None:
        raise NotRegistered(f"no process has {shown(name[1])} in {shown(name[0])}")
    process.send(pid, message)
    return pid


__all__ = [
    "ANY",
    "Registry",
    "Var",
    "child_spec",
    "count",
    "count_match",
    "count_select",
    "delete_meta",
    "dispatch",
    "keys",
    "lookup",
    "match",
    "meta",
    "put_meta",
    "register",
    "register_name",
    "select",
    "send",
    "start_link",
    "unregister",
    "unregister_match",
    "unregister_name",
    "update_value",
    "values",
    "whereis_name",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
