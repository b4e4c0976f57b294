"""The data that the router of a node shares with the processes that send requests to keys.

A cast stays on its sender's node until the key's process takes it. So the limit of that process's
mailbox applies here, to the *backlog* of each key. The sender's thread decides about a cast, so
that the limit also holds while the router is busy.
"""

import threading
from collections import OrderedDict, deque
from collections.abc import Callable, Container
from typing import Any, NamedTuple, Protocol
from weakref import WeakValueDictionary

from otpy.horde._key_values import KeyedChild, described
from otpy.horde._routing._machines.directory import owners_among, shard_of
from otpy.horde._routing._machines.routes import NO_LIMIT, Key, QueueLimit, Route
from otpy.horde._routing.addresses import ROUTER, possible_hosts
from otpy.runtime.limits import check_can_wait, must_wait
from otpy.runtime.node import Node
from otpy.runtime.offload import wait_until
from otpy.runtime.process_state import Process
from otpy.terms._overflow import admission
from otpy.terms.pid import Pid

MAX_KNOWN = 20_000  # processes that a node remembers; a call to another one must locate it first
CASTS = ("$casts",)  # notifies the router that ``Targets.changed`` is no longer empty


def limit_of_class(child: KeyedChild) -> QueueLimit:
    """Return the limit that applies until the process of a key has stated its own."""
    return child[0]._otpy_limit or NO_LIMIT


class Host(Protocol):
    """A horde that runs on this node."""

    @property
    def takes_questions(self) -> bool: ...
    def server_for(self, identity: bytes) -> Pid: ...


class WaitingCast(NamedTuple):
    """A cast whose sender waits for room."""

    sender: Pid
    body: bytes
    wake: Callable[[], None]


class Backlog:
    """The casts of this node that the process of one key has not taken."""

    __slots__ = ("added", "child", "key", "lost", "routed", "senders", "unseen", "waiters")

    def __init__(self, key: Key, child: KeyedChild) -> None:
        self.key = key
        self.child = child
        self.unseen: deque[bytes] = deque()  # by the router
        self.routed = 0  # casts that the router has
        self.lost = 0  # casts that were refused or dropped, and that the router has yet to report
        self.waiters: OrderedDict[object, WaitingCast] = OrderedDict()
        self.added = 0
        self.senders: deque[Pid] = deque()  # one for each cast

    @property
    def length(self) -> int:
        """The number of casts."""
        return len(self.unseen) + self.routed

    def trim_senders(self) -> None:
        """Forget the senders of the casts that have left."""
        for _ in range(len(self.senders) - self.length):
            self.senders.popleft()


class Place(NamedTuple):
    """The place of a cast in a backlog."""

    backlog: Backlog
    number: int


class Targets:
    """The known processes and the backlogs of a node."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        # By the horde's name and the child, the oldest first. A process may have ended since.
        self.known: OrderedDict[tuple[Any, Any], Pid] = OrderedDict()
        # For each horde that this node does not run: its servers, and the owner of each shard.
        self.shards: dict[str, tuple[list[Pid], list[Pid]]] = {}
        self.hosts: WeakValueDictionary[str, Host] = WeakValueDictionary()
        # For each horde, by node: the servers that have, or may have, another database than here.
        self.barred: dict[str, dict[str, Pid]] = {}
        self.routes: dict[Key, Route] = {}
        self.backlogs: dict[Key, Backlog] = {}
        self.changed: dict[Backlog, None] = {}  # since the router has seen them

    # A sender's side.

    def cast(self, me: Process, key: Key, child: KeyedChild, body: bytes, is_own: bool) -> bool:
        """Add or drop a cast, or return False if it must wait. A key does not wait for itself."""
        with self.lock:
            was_quiet = not self.changed
            backlog = self._backlog(key, child)
            size, overflow = self._limit(backlog)
            verdict = admission(backlog.length, size, overflow)
            waits = verdict == "wait" and must_wait(me) and not is_own
            if verdict == "refuse":
                backlog.lost += 1
                self.changed[backlog] = None
            elif not waits:
                self._add(backlog, me.pid, body)
                if verdict == "evict" and len(backlog.unseen) > size:
                    backlog.unseen.popleft()  # the router drops those that it has
                    backlog.trim_senders()
                    backlog.lost += 1
        if was_quiet and not waits:
            me.node.delivery.put_message(ROUTER, CASTS)
        return not waits

    def cast_when_room(self, me: Process, key: Key, child: KeyedChild, body: bytes) -> None:
        """Wait until the cast is in the backlog."""
        check_can_wait(described(key[0], child), "await aio.sending(horde.cast, ...)")
        token = object()

        def ask(done: Callable[[], None]) -> None:
            with self.lock:
                self._backlog(key, child).waiters[token] = WaitingCast(me.pid, body, done)
            self.update(me.node, key)

        try:
            wait_until(me, ask)
        finally:  # the sender may have been ended or cancelled
            with self.lock:
                if key in self.backlogs:
                    self.backlogs[key].waiters.pop(token, None)

    def last_cast(self, key: Key, senders: Container[Pid]) -> Place | None:
        """Return the latest cast of some senders that a key has not taken, if there is one."""
        with self.lock:
            if (backlog := self.backlogs.get(key)) is not None:
                for later, sender in enumerate(reversed(backlog.senders)):
                    if sender in senders:
                        return Place(backlog, backlog.added - later)
        return None

    def has_left(self, place: Place) -> bool:
        """Return whether a cast was taken or dropped."""
        with self.lock:
            return place.number <= place.backlog.added - place.backlog.length

    # The router's side.

    def take_changed(self) -> dict[Backlog, None]:
        """Return the backlogs that have new casts or losses."""
        with self.lock:
            changed, self.changed = self.changed, {}
        return changed

    def take(self, backlog: Backlog) -> tuple[deque[bytes], int]:
        """Return the new casts of a backlog, and the number of those that it has lost."""
        with self.lock:
            taken = backlog.unseen, backlog.lost
            backlog.routed += len(backlog.unseen)
            backlog.unseen = deque()
            backlog.lost = 0
            self.changed.pop(backlog, None)
        return taken

    def update(self, node: Node, key: Key, routed: int | None = None) -> None:
        """Note how many casts the router has now, and let waiting senders use the room."""
        woken: list[Callable[[], None]] = []
        with self.lock:
            backlog = self.backlogs.get(key)
            was_quiet = not self.changed
            if backlog is None:
                return
            if routed is not None:
                backlog.routed = routed
                backlog.trim_senders()
            while backlog.waiters and admission(backlog.length, *self._limit(backlog)) != "wait":
                sender, body, done = backlog.waiters.popitem(last=False)[1]
                self._add(backlog, sender, body)
                woken.append(done)
            if not (backlog.length or backlog.lost):
                del self.backlogs[key]
        if woken and was_quiet:
            node.delivery.put_message(ROUTER, CASTS)
        for done in woken:
            done()

    def reset(self, routes: dict[Key, Route]) -> None:
        """Begin with a new router. Its predecessor may have been killed."""
        with self.lock:
            self.known.clear()
            self.routes = routes
            self.changed = dict.fromkeys(self.backlogs.values())

    # Both sides.

    def remember(self, key: Key, child: KeyedChild, pid: Pid) -> None:
        """Let callers send to a process directly, unless they could overtake a cast."""
        with self.lock:
            if key not in self.backlogs and not self.is_barred(key[0], pid):
                self.known[key[0], child] = pid
                if len(self.known) > MAX_KNOWN:
                    self.known.popitem(last=False)

    def forget(self, key: Key, child: KeyedChild) -> None:
        """Forget the process of a key."""
        with self.lock:
            self.known.pop((key[0], child), None)

    def learn(self, horde: str, servers: list[Pid]) -> None:
        """Note which servers own the shards of a horde."""
        servers = sorted(servers)
        if servers and self.shards.get(horde, ((),))[0] != servers:
            self.shards[horde] = servers, owners_among({one: one.node for one in servers})

    def host(self, horde: str) -> Host | None:
        """Return a horde of this node, unless it is missing or about to stop."""
        host = self.hosts.get(horde)
        return host if host is not None and host.takes_questions else None

    def owner(self, key: Key) -> Pid | None:
        """Return the server that owned the shard of a key when this node last heard of that."""
        shards = self.shards.get(key[0])
        owner = None if shards is None else shards[1][shard_of(key[1])]
        return None if owner is None or self.is_barred(key[0], owner) else owner

    # Hordes with other databases.

    def bar(self, node: Node, horde: str, waiting: list[Pid], foreign: list[Pid]) -> None:
        """Send no requests to the nodes of these servers, even after this node's has stopped."""
        barred = {one.node: one for one in (*waiting, *foreign)}
        with self.lock:
            self.barred[horde] = barred
            if not barred:
                del self.barred[horde]
                return
            for key in list(key for key, pid in self.known.items() if pid.node in barred):
                del self.known[key]
        if foreign and self.routes:
            node.delivery.put_message(ROUTER, ("$foreign", horde, {one.node for one in foreign}))

    def is_barred(self, horde: str, pid: Pid) -> bool:
        """Return whether a process is on a node that must get no requests for a horde."""
        server = barred.get(pid.node) if (barred := self.barred.get(horde)) else None
        return server is not None and server.creation == pid.creation

    def other_hosts(self, node: Node, horde: str) -> list[str]:
        """Return the connected nodes that may be asked about a horde."""
        barred = {one.creation for one in self.barred.get(horde, {}).values()}
        return [x for x in possible_hosts(node) if node.connections.peers.get(x) not in barred]

    # Under the lock.

    def _backlog(self, key: Key, child: KeyedChild) -> Backlog:
        backlog = self.backlogs.get(key)
        if backlog is None:
            backlog = self.backlogs[key] = Backlog(key, child)
        return backlog

    def _limit(self, backlog: Backlog) -> QueueLimit:
        route = self.routes.get(backlog.key)
        return limit_of_class(backlog.child) if route is None else route.limit

    def _add(self, backlog: Backlog, sender: Pid, body: bytes) -> None:
        backlog.added += 1
        backlog.senders.append(sender)
        backlog.unseen.append(body)
        self.changed[backlog] = None
        self.known.pop((backlog.key[0], backlog.child), None)
