"""The scopes of a node, and the server process of each scope.

A scope's table belongs to its server and ends with it, as an ETS table does. Readers copy lists
of the table. Only the server changes it, with one exception: a process sets and removes its
monitors itself, so that it need not wait for an answer and can do so in a coroutine.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from otpy import process
from otpy._behaviours.results import Ok, Reply
from otpy._distribution.codec import DecodeError, decode, encode_key
from otpy._inspection.names import item
from otpy._runtime._current import current
from otpy._runtime.dead_pids import DeadPids
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import From
from otpy._runtime.unreadable import RETRY_INTERVAL, Unread
from otpy._system.thread_locks import RLock
from otpy.gen_server import GenServer
from otpy.pg._machine import (
    Discover,
    Discovery,
    Effects,
    Groups,
    Key,
    Message,
    More,
    Notify,
    Send,
    Unwatch,
    Watch,
    read,
)
from otpy.terms._nesting import check_depth
from otpy.terms.errors import BadArgument
from otpy.terms.messages import Down, GroupJoin, GroupLeave, NodeDown, NodeUp
from otpy.terms.names import At
from otpy.terms.patterns import PLAIN
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import is_hashable, is_tuple

LOG = logger("otpy.pg")
LONGEST_NAME = 64 * 1024  # bytes of a group's name, which is part of every message about the group


def key_of(group: Any) -> Key:
    """Return the key that stands for a group in tables and messages.

    Raises ``BadArgument``, ``NotSendable``.
    """
    if type(group) in PLAIN:
        return group
    check_depth(group, "group")
    if not is_hashable(group):
        raise BadArgument(f"group {shown(group):.80}; expected a value that has a hash")
    return (encode_key(group, "group"),)


def checked_key(group: Any) -> Key:
    """Do the same as ``key_of``, for a group that is sent to other nodes; check its size, too."""
    key = key_of(group)
    size = len(encode_key(key, "group"))
    if size > LONGEST_NAME:
        raise BadArgument(f"group {shown(group):.80} takes {size} bytes; at most {LONGEST_NAME}")
    return key


def readable(keys: Sequence[Key]) -> list[tuple[Key, Any]]:
    """Return each key with its group, without groups whose class is not loaded on this node."""
    found: list[tuple[Key, Any]] = []
    for key in keys:
        try:
            found.append((key, decode(key[0]) if is_tuple(key) else key))
        except DecodeError:
            continue
    return found


def _cause(key: Key) -> str | None:
    try:
        decode(key[0])
    except DecodeError as error:
        return str(error)
    return None


class Scope:
    """The data that a scope's server shares. ``groups`` is changed only under the lock."""

    __slots__ = ("__weakref__", "groups", "lock", "missed", "name", "pid")

    def __init__(self, name: str, pid: Pid, groups: Groups | None = None) -> None:
        self.name = name
        self.pid = pid
        self.groups = groups or Groups(pid)
        self.lock = RLock()
        # For each group that cannot be read here, the monitors that do not know its members.
        self.missed: dict[Key, dict[Ref, None]] = {}


class Scopes:
    """The scopes of one node, and the processes of other nodes that are known to be dead."""

    def __init__(self) -> None:
        # Only its server refers to a scope, so the scope is gone when the server has ended.
        self.table: WeakValueDictionary[str, Scope] = WeakValueDictionary()
        self.deaths = DeadPids(self._hold)
        self.inner: set[str] = set()  # scopes of otpy's own servers, which ``listing`` leaves out

    def _hold(self, pid: Pid) -> bool:
        return any(scope.groups.holds(pid) for scope in list(self.table.values()))

    def add(self, node: Node, scope: Scope) -> None:
        node.listings["pg"] = partial(self.listing, node)
        node.delivery.death_listeners["pg"] = self.deaths.mark_dead
        self.table[scope.name] = scope

    def find(self, node: Node, name: str) -> Scope | None:
        scope = self.table.get(name)
        return scope if scope is not None and scope.pid in node.procs else None

    def living(self, node: Node, pids: list[Pid]) -> list[Pid]:
        """Return the processes that are alive and within reach, as far as the node knows."""
        # This is ``DeadPids.reaches``, inlined for groups of thousands.
        procs, peers, dead_pids = node.procs, node.connections.peers, self.deaths.pids
        return [
            pid
            for pid in pids
            if pid in procs
            or (
                (incarnation := peers.get(pid.node)) is not None
                and incarnation.bits == pid.bits
                and incarnation.started == pid.started
                and pid not in dead_pids
            )
        ]

    def members(self, node: Node, name: str, key: Key) -> list[Pid]:
        """Return the members of a group that are alive; none if the scope does not run here."""
        found = self.find(node, name)
        members = found.groups.table.get(key) if found is not None else None
        return self.living(node, members.copy()) if members is not None else []

    def groups(self, node: Node, scope: Scope) -> list[Key]:
        table = scope.groups.table.copy()
        return [key for key, members in table.items() if self.living(node, members.copy())]

    def listing(self, node: Node, own: bool) -> Iterator[dict[str, Any]]:
        """Yield the groups with the number of their members; with ``own`` none: nobody leads."""
        for scope in [] if own else list(self.table.values()):
            table = {} if scope.name in self.inner else scope.groups.table.copy()
            for key, group in readable(list(table)):
                members = self.living(node, list(table[key]))
                if members:
                    here = sum(pid in node.procs for pid in members)
                    more: Any = {"scope": scope.name, "members": len(members), "here": here}
                    yield item(node, group, "pg", leads=False, **more)


def local_groups(node: Node, scope: Scope) -> list[Key]:
    held = list(scope.groups.local.copy().items())
    return list(
        dict.fromkeys(key for pid, counts in held if pid in node.procs for key in [*counts])
    )


def begin_monitor[T](scope: Scope, begin: Callable[[Ref, Pid], T]) -> tuple[Ref, T]:
    """Let the current process monitor groups of a scope; ``begin`` returns their members."""
    me, ref = current(), process.alias()
    with scope.lock:
        members = begin(ref, me.pid)
    me.node.delivery.put_message(scope.pid, UpdateMonitor(me.pid))
    return ref, members


@dataclass(frozen=True, slots=True)
class Join:
    key: Key
    pids: list[Pid]


@dataclass(frozen=True, slots=True)
class Leave:
    """A call that lets processes of this node leave a group. Returns whether any was a member."""

    key: Key
    pids: list[Pid]


@dataclass(frozen=True, slots=True)
class UpdateMonitor:
    """A message to a scope's server: check whether it must monitor this process."""

    pid: Pid


class ScopeServer(GenServer["State"], kernel=True):
    """The server of a scope. An unknown request or message ends it, as in OTP."""

    def init(self, arg: str) -> Ok["State"]:
        me = current()
        state = State(me.node, Scope(arg, me.pid))
        me.node.own(Scopes).add(me.node, state.scope)
        for up in me.node.connections.watch(me):
            state.do(state.groups.node_up(up.node))
        return Ok(state)

    def handle_call(self, request: Any, from_: From, state: "State") -> Reply["State"]:
        match request:
            case Join(key, pids):
                with state.scope.lock:
                    effects = state.groups.join(key, pids)
                state.do(effects)
                return Reply(None)
            case Leave(key, pids):
                with state.scope.lock:
                    found, effects = state.groups.leave(key, pids)
                state.do(effects)
                return Reply(found)
            case _:
                raise BadArgument(
                    f"the scope {state.scope.name!r} got the call {shown(request):.80}"
                )

    def handle_cast(self, request: Any, state: "State") -> None:
        raise BadArgument(f"the scope {state.scope.name!r} got the cast {shown(request):.80}")

    def handle_info(self, message: Any, state: "State") -> None:
        match message:
            case (str("pg"), body) if (checked := read(body)) is not None:
                state.message(checked)
            case More(pid):
                with state.scope.lock:
                    effects = state.groups.more(pid)
                state.do(effects)
            case UpdateMonitor(pid):
                state.update_monitor(pid)
                state.read_later()
            case (str("$read_again"),):
                state.read_again()
            case Down(ref, _, _):
                state.down(ref)
            case NodeUp(peer):
                state.do(state.groups.node_up(peer))
            case NodeDown():
                pass  # ``Down`` reports the end of the scope's server there, if there was one
            case _:
                name = state.scope.name
                raise BadArgument(f"the scope {shown(name)} got the message {shown(message):.80}")


class State:
    def __init__(self, node: Node, scope: Scope) -> None:
        self.node = node
        self.scope = scope
        self.groups = scope.groups
        self.watched: dict[Pid, Ref] = {}
        self.refs: dict[Ref, Pid] = {}
        title = f"pg scope {scope.name}"
        problem = Problem(node, LOG, "unreadable_values", title)
        self.unread: Unread[Key] = Unread(
            problem, f"monitors of the {title} miss groups that cannot be read"
        )
        self.retries = False  # True while a timer runs for them

    def do(self, effects: Effects) -> None:
        for effect in effects:
            match effect:
                case Send(pid, message):
                    self.send(pid, message)
                case Notify(refs, joined, key, pids):
                    self.notify(refs, GroupJoin if joined else GroupLeave, key, pids)
                case Watch(pid):
                    self.watch(pid)
                case Unwatch(pid):
                    self.unwatch(pid)
                case Discover(peer):
                    self.discover(peer)
                case More():
                    # By a timer, because the scheduler takes messages of other threads and
                    # nodes only when no process is ready.
                    process.send_after(self.scope.pid, effect, 0.0)

    def send(self, pid: Pid, message: Message) -> None:
        process.send(pid, ("pg", message.to_tuple()))

    def discover(self, node: str) -> None:
        process.send(At(self.scope.name, node), ("pg", Discovery(self.scope.pid).to_tuple()))

    def notify(
        self,
        refs: list[Ref],
        event: type[GroupJoin] | type[GroupLeave],
        key: Key,
        pids: tuple[Pid, ...],
    ) -> None:
        found = readable([key])
        if not found:
            with self.scope.lock:
                self.scope.missed.setdefault(key, {}).update(dict.fromkeys(refs))
            self.read_later()
        missed = self.scope.missed.get(key, ())
        for _, group in found:
            for ref in refs:
                if ref not in missed:  # else it gets all members in a moment
                    process.send(ref, event(ref, group, pids))

    def read_later(self) -> None:
        if self.scope.missed and not self.retries:
            self.retries = True
            process.send_after(self.scope.pid, ("$read_again",), RETRY_INTERVAL)

    def read_again(self) -> None:
        """Report the members of the groups that can be read by now as joins."""
        missed, table = self.scope.missed, self.groups.table
        self.retries = False
        ready: list[Key] = []
        for key in list(missed):
            if key not in table:
                self.unread.discard(key)
                del missed[key]
            elif key not in self.unread:
                why = _cause(key)
                if why is None:
                    ready.append(key)
                else:
                    self.unread.add(key, why)
        for key, group in readable([*ready, *self.unread.retry(_cause)]):
            with self.scope.lock:
                refs = missed.pop(key)
            for ref in refs:
                process.send(ref, GroupJoin(ref, group, tuple(table[key])))
        self.read_later()

    def watch(self, pid: Pid) -> None:
        if pid not in self.watched:
            ref = process.monitor(pid)
            self.watched[pid] = ref
            self.refs[ref] = pid

    def unwatch(self, pid: Pid) -> None:
        ref = self.watched.pop(pid, None)
        if ref is not None:
            del self.refs[ref]
            process.demonitor(ref, flush=True)

    def update_monitor(self, pid: Pid) -> None:
        (self.watch if self.groups.concerns(pid) else self.unwatch)(pid)

    def down(self, ref: Ref) -> None:
        pid = self.refs.pop(ref, None)
        if pid is None:
            return
        del self.watched[pid]
        with self.scope.lock:
            groups = self.groups
            here = self.node.is_here(pid)
            effects = groups.pid_down(pid) if here else groups.peer_down(pid)
        self.do(effects)

    def message(self, message: Message) -> None:
        """Handle a message of the scope's server on another node, if its session is still up."""
        pid = message.pid
        if self.node.connections.peers.get(pid.node) != pid.creation:
            return  # in the next session the server there discovers this one again
        if pid.node in self.node.connections.hidden:
            return
        with self.scope.lock:
            effects = self.groups.message(message)
        self.do(effects)
