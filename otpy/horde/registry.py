"""Give processes unique names, by which every node of the cluster can find them.

Put ``horde.registry.child_spec(name="names")`` in the list of children of every node. A server can
then have a name such as ``Via(horde.registry, ("names", "A7"))``, where "A7" is its *key* in the
registry. A key can also carry a value. Both must be sendable values. The module corresponds to
Elixir's ``Horde.Registry``.

**Lookups.** Every node has a copy of the registry, so a lookup never waits for another node. It
leaves out processes whose node is unreachable, and other processes may register their keys.

**Conflicts.** If two nodes register the same key at the same time, the key has two holders until
the nodes hear from each other. Unless you pass ``resolve`` to ``start_link``, the first of these
rules that applies then chooses the winner:

- A child of a horde wins if it took the key while it started. Of two such children, the older child
  wins.
- A process wins if it took the key over from an unreachable process.
- A hash of the node and the key decides.

The loser receives one exit signal with the reason ``("name_conflict", (key, value), registry,
winner)``. If it was started with the key as its name, it ends even if it traps exits. An ordinary
supervisor then restarts it as a standby, which waits for the name, whereas a horde ends it for
good.

A child's first start still fails if the name is taken, so you cannot simply list the same child on
every node. Use ``election=horde.Horde(...)`` for that.

**Deploys.** An entry may contain a class that this node has not imported. Its process can still be
found by name, but reading the value raises ``DecodeError``. Until the class is imported, ``select``
and ``keys`` leave the entry out, and neither listeners nor ``resolve`` hear of it.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Literal, Required, TypedDict

from otpy import gen_server, process
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, keywords
from otpy._crdt.values import loaded, stored, stored_key
from otpy._distribution.codec import DecodeError
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_function
from otpy.horde._api.elixir_options import check_members, check_ported
from otpy.horde._children._machines.entries import claim
from otpy.horde._children.local_child import ChildName, local_child_of
from otpy.horde._registry.server import (
    LocalRegistry,
    Name,
    RegistryServer,
    Resolve,
    find,
    is_election,
)
from otpy.registry._server import options as checked_options
from otpy.terms.errors import AlreadyRegistered, BadArgument, NotRegistered
from otpy.terms.names import Via, local_key
from otpy.terms.patterns import ANY, Clause, Var, clauses, selected, value_test
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import (
    ByName,
    CalledBack,
    CalledForEffect,
    Pattern,
    Seconds,
    in_seconds,
    is_mapping,
    is_tuple,
)

Entry = tuple[Pid, Any]
Guards = Sequence[CalledBack[Callable[[Any], Any]]]
RowGuards = Sequence[CalledBack[Callable[[Any, Pid, Any], Any]]]
MISSING: Any = object()

# Attributes that ``Via`` reads from a name service.
scope = "node"
waits = False
# A process that takes a name here begins a term, as a singleton does.
# ``_behaviours/_singleton/standby.py`` decides which processes wait for a name that is taken.
_otpy_spans_nodes = True


class HordeRegistryOptions(TypedDict, total=False):
    """The options in ``(Registry, {...})``."""

    name: Required[Name]
    keys: Literal["unique"]
    members: Literal["auto"]
    listeners: Sequence[Name]
    meta: Mapping[Any, Any] | Sequence[tuple[Any, Any]]
    resolve: Resolve | None


class Registry:
    """Another way to put a registry in a list of children: ``(horde.Registry, {"name": "users"})``.

    The dict takes the options of ``horde.registry.start_link``.
    """

    _otpy_via_module = __name__

    @classmethod
    def child_spec(cls, arg: HordeRegistryOptions | AnyOptions, /) -> ChildSpec:
        """Return the child specification; the id is the registry's name."""
        check_ported("horde.Registry", arg)
        return child_spec(
            **keywords("Registry", "horde.registry.start_link", arg, HordeRegistryOptions)
        )


def start_link(
    *,
    name: Name,
    keys: Literal["unique"] = "unique",
    members: Literal["auto"] = "auto",
    listeners: list[Name] | tuple[Name, ...] = (),
    meta: Mapping[Any, Any] | list[tuple[Any, Any]] | tuple[tuple[Any, Any], ...] = (),
    resolve: ByName[Resolve | None] = None,
) -> Pid:
    """Start this node's part of a registry, linked to the caller, and return its pid.

    ``listeners`` are the names of processes on this node. For each change on any node, they receive
    ``("register", name, key, pid, value)`` or ``("unregister", name, key, pid)``.

    ``meta`` is the registry's initial metadata. A value that ``put_meta`` sets on any node replaces
    the initial value.

    ``resolve(key, first, second)`` decides a conflict between two processes that have registered
    the same key. ``first`` and ``second`` are ``(pid, value)`` pairs, and ``first`` is the process
    that would win without this option. Return the pid that should keep the key. The function runs
    once, in a process of its own on one of the two nodes. If it fails or takes more than five
    seconds, ``first`` keeps the key.

    ``keys`` and ``members`` accept only their default values. They exist for code that was written
    for Elixir's ``Horde.Registry.start_link/1``.

    Raises ``BadArgument``, ``NotAName`` or ``NotSendable`` for a wrong option, and
    ``AlreadyStarted`` if the name is taken on this node. In a coroutine it raises
    ``WouldBlockLoop``.
    """
    current_for_blocking("horde.registry.start_link")
    check_members(members)
    given = _options(name, keys, listeners, meta, resolve)
    return gen_server.start_link(RegistryServer, given, name=name)


def child_spec(
    *,
    name: Name,
    keys: Literal["unique"] = "unique",
    members: Literal["auto"] = "auto",
    listeners: list[Name] | tuple[Name, ...] = (),
    meta: Mapping[Any, Any] | list[tuple[Any, Any]] | tuple[tuple[Any, Any], ...] = (),
    resolve: Resolve | None = None,
) -> ChildSpec:
    """Return the child specification of a registry, to put in the list of children of every node.

    ``horde.registry.start_link`` explains the options. The child's id is the registry's name.
    """
    check_members(members)
    _options(name, keys, listeners, meta, resolve)
    return ChildSpec(
        name, (_start_child, (name, keys, listeners, meta, resolve)), modules=(Registry,)
    )


def _start_child(
    name: Name, keys: Literal["unique"], listeners: Any, meta: Any, resolve: Resolve | None
) -> Pid:
    return start_link(name=name, keys=keys, listeners=listeners, meta=meta, resolve=resolve)


def _options(name: Any, keys: Any, listeners: Any, meta: Any, resolve: Any) -> dict[str, Any]:
    if keys != "unique":
        raise BadArgument(f"horde.registry: keys={shown(keys)}; only 'unique' is supported")
    if resolve is not None:
        check_function("horde.registry", resolve)
    checked_options(keys=keys, name=name, listeners=listeners, meta=meta)
    pairs: list[tuple[Any, Any]] = list(meta.items() if is_mapping(meta) else meta)
    return {
        "name": name,
        "listeners": tuple(listeners),
        "resolve": resolve,
        "meta": [(stored_key(key), stored(value)) for key, value in pairs],
    }


def stop(registry: Name, reason: Any = "normal", timeout: Seconds | None = None) -> None:
    """Stop this node's part of a registry. The processes stay registered on the other nodes."""
    current_for_blocking("horde.registry.stop")
    gen_server.stop(registry, reason, in_seconds(timeout))


# Registering.


def register(registry: Name, key: Any, value: Any) -> Pid:
    """Register the current process under ``key``, and return the pid of the registry's server.

    When the function returns, lookups on this node find the key. The function does not wait for the
    other nodes to learn of it.

    Raises ``AlreadyRegistered`` if any process has the key, even the caller itself. Raises
    ``BadArgument`` or ``NotSendable`` for a bad key or value, and ``NotRegistered`` for an unknown
    registry. In Elixir, this is ``Horde.Registry.register/3``.
    """
    found = find(registry)
    holder = _register(found, key, value, current().pid)
    if holder is not None:
        raise AlreadyRegistered(key, holder)
    return found.pid


def _register(
    found: LocalRegistry, key: Any, value: Any, pid: Pid, via: bool = False
) -> Pid | None:
    """Register a process. Return None if that worked, and otherwise the key's holder."""
    made = stored_key(key)
    kept = stored(value)
    local = local_child_of(current())
    if local is None or not local.starting or is_election(key):
        return _put(found, made, kept, pid, 0)
    registry = local_key(found.name)
    name = ChildName(registry, made, claim(registry, made), via)
    holder: Pid | None
    if local.index.is_reserved(name.claim, local.key):
        record = found.record(made)
        holder = local.index.me if record is None else record[0]
    else:
        holder = _put(found, made, kept, pid, local.name_epoch)
    if holder is not None:
        local.refused = name
    elif name not in local.names:
        local.names += (name,)
    return holder


def _put(found: LocalRegistry, key: Any, value: Any, pid: Pid, epoch: int) -> Pid | None:
    reaches = partial(found.deaths.reaches, found.node)
    with found.replica.lock:  # ``changing`` would take too long for a call this frequent
        holder = found.names.register(key, pid, value, reaches, epoch)
    found.ended.wake(found.node)
    return holder


def unregister(registry: Name, key: Any) -> None:
    """Remove ``key`` if the current process has it: ``Horde.Registry.unregister/2``."""
    _release_name((registry, key), current().pid)


def unregister_match(registry: Name, key: Any, pattern: Pattern, guards: Guards = ()) -> None:
    """Remove ``key`` if the current process has it with a value that matches, as in ``match``.

    ``Horde.Registry.unregister_match/4``.
    """
    test = value_test(pattern, guards)
    mine = current().pid
    if any(pid == mine and test(value) for pid, value in lookup(registry, key)):
        unregister(registry, key)


def update_value(
    registry: Name, key: Any, callback: CalledBack[Callable[[Any], Any]]
) -> tuple[Any, Any]:
    """Replace the current process's value of ``key`` by ``callback(value)``; return (new, old).

    Raises ``NotRegistered`` if the process does not have the key.
    ``Horde.Registry.update_value/3``.
    """
    check_function("horde.registry.update_value", callback)
    me = current()
    held = [value for pid, value in lookup(registry, key) if pid == me.pid]
    if not held:
        raise NotRegistered(f"{me.pid!r} has not registered {shown(key)} in {shown(registry)}")
    new = callback(held[0])
    kept = stored(new)
    with find(registry).changing() as names:
        if not names.update(stored_key(key), me.pid, kept):
            raise NotRegistered(f"{me.pid!r} has lost {shown(key)} in {shown(registry)}")
    return new, held[0]


# Looking up. These functions read a table of this node. They never wait.


def lookup(registry: Name | Via, key: Any = MISSING) -> list[Entry]:
    """Return ``[(pid, value)]``, or ``[]`` if no process has the key: ``Horde.Registry.lookup/2``.

    ``lookup(Via(horde.registry, (name, key)))`` is the same as ``lookup(name, key)``. Raises
    ``DecodeError`` if this node cannot read the value.
    """
    name: Any = registry
    if isinstance(registry, Via):
        name, key = _via(registry.key)[:2]
    found = find(name)
    record = found.names.records.get(key if type(key) is str else stored_key(key))
    if record is None or not found.deaths.reaches(found.node, record[0]):
        return []
    value = record[1]
    return [(record[0], loaded(value) if type(value) is tuple else value)]


def keys(registry: Name, pid: Pid) -> list[Any]:
    """Return the keys of a process of any node: ``Horde.Registry.keys/2``."""
    if not isinstance(pid, Pid):
        raise BadArgument(f"horde.registry.keys: {shown(pid)}; expected a Pid")
    found = find(registry)
    if not found.deaths.reaches(found.node, pid):
        return []
    with found.replica.lock:
        held = found.names.keys_of(pid)
    return [key for one in held if (key := _readable(found, one, one)) is not MISSING]


def _readable(found: LocalRegistry, key: Any, part: Any) -> Any:
    """Decode an entry's key or value. If that fails, record the failure and return ``MISSING``."""
    try:
        return loaded(part)
    except DecodeError as error:
        found.unread.add(key, str(error))
        return MISSING


def match(registry: Name, key: Any, pattern: Pattern, guards: Guards = ()) -> list[Entry]:
    """Return ``[(pid, value)]`` if the value of ``key`` matches: ``Horde.Registry.match/4``.

    Patterns and guards are those of ``registry.match``.
    """
    test = value_test(pattern, guards)
    return [entry for entry in lookup(registry, key) if test(entry[1])]


def count_match(registry: Name, key: Any, pattern: Pattern, guards: Guards = ()) -> int:
    """Return the number of entries that ``match`` would return."""
    return len(match(registry, key, pattern, guards))


def count(registry: Name) -> int:
    """Return the number of keys of all nodes within reach: ``Horde.Registry.count/1``."""
    return sum(1 for _ in _records(find(registry)))


def select(registry: Name, spec: Sequence[tuple[Pattern, RowGuards, CalledBack[Any]]]) -> list[Any]:
    """Apply the clauses of ``spec`` to all entries and return the results.

    Clauses are those of ``registry.select``. An entry whose key or value cannot be read here is
    left out, unless the clauses do not use that part. ``Horde.Registry.select/2``.
    """
    made = clauses("horde.registry.select", spec, 3, 3)
    found = find(registry)
    results: list[Any] = []
    for key, pid, value in _records(found):
        record = (_readable(found, key, key), pid, _readable(found, key, value))
        whole = record[0] is not MISSING and record[2] is not MISSING
        results += selected(made, record) if whole else _selected_in_part(made, record)
    return results


def _selected_in_part(made: list[Clause], record: tuple[Any, Pid, Any]) -> tuple[Any, ...]:
    """Apply the clauses to a record with ``MISSING`` parts; return () if they need such a part."""
    missing = [at for at, part in enumerate(record) if part is MISSING]
    for clause in made:
        if clause.reads(missing):
            return ()
        if result := selected([clause], record):
            return result
    return ()


def _records(found: LocalRegistry) -> Iterator[tuple[Any, Pid, Any]]:
    for key, (pid, value, _) in found.names.records.copy().items():
        if found.deaths.reaches(found.node, pid):
            yield key, pid, value


def dispatch(registry: Name, key: Any, fn: CalledForEffect[Callable[[list[Entry]], Any]]) -> None:
    """Call ``fn([(pid, value)])`` in the caller if a process has the key.

    ``Horde.Registry.dispatch/4``.
    """
    check_function("horde.registry.dispatch", fn)
    entries = lookup(registry, key)
    if entries:
        fn(entries)


# Metadata, which all nodes share.


def meta(registry: Name, key: Any) -> Any:
    """Return the registry's metadata of ``key``. Raises ``NotRegistered`` if there is none."""
    found = find(registry).names.meta.get(stored_key(key))
    if found is None:
        raise NotRegistered(f"the registry {shown(registry)} has no metadata {shown(key)}")
    return loaded(found[0])


def put_meta(registry: Name, key: Any, value: Any) -> None:
    """Set a value in the registry's metadata, which all nodes share: ``Horde.Registry.put_meta/3``.

    If two nodes set the same key while they cannot reach each other, the later value wins. The
    clocks of the two nodes decide which value is later.
    """
    made = stored_key(key)
    kept = stored(value)
    with find(registry).changing() as names:
        names.put_meta(made, kept, current().node.clock.wall())


def delete_meta(registry: Name, key: Any) -> None:
    """Remove metadata, if there is any: ``Horde.Registry.delete_meta/2``."""
    with find(registry).changing() as names:
        names.delete_meta(stored_key(key))


# Names: ``Via(horde.registry, (name, key))`` or ``Via(horde.registry, (name, key, value))``.


def _via(name: Any) -> tuple[Any, Any, Any]:
    if not is_tuple(name) or len(name) not in (2, 3):
        raise BadArgument(
            f"Via(horde.registry, {shown(name)}): expected (name, key) or (name, key, value)"
        )
    return name[0], name[1], name[2] if len(name) == 3 else None


def register_name(name: tuple[Any, ...], pid: Pid) -> bool:
    """Register a process of any node; return whether the key was free."""
    registry, key, value = _via(name)
    if not isinstance(pid, Pid):
        raise BadArgument(f"register_name({shown(name)}, {shown(pid)}): expected a Pid")
    return _register(find(registry), key, value, pid, via=True) is None


def unregister_name(name: tuple[Any, ...]) -> None:
    """Remove the key if the current process has it, as ``unregister`` does."""
    _release_name(name, current().pid)


def _release_name(name: tuple[Any, ...], pid: Pid) -> None:
    """Remove the key if ``pid`` has it, for code that registered another process."""
    registry, key, _ = _via(name)
    found = find(registry)
    with found.replica.lock:
        found.names.unregister(stored_key(key), pid)
    found.ended.wake(found.node)


def whereis_name(name: tuple[Any, ...]) -> Pid | None:
    """Return the process that has the key, or None."""
    registry, key, _ = _via(name)
    record = find(registry).record(stored_key(key))
    return None if record is None else record[0]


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
    "stop",
    "unregister",
    "unregister_match",
    "unregister_name",
    "update_value",
    "whereis_name",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
