"""The data that a node's router shares with the processes that send requests to a horde.

A cast stays on its sender's node, in the server's *backlog*, until the server acknowledges it. The
server's ``max_queue`` is therefore applied to the backlog. The sender's own thread checks the
limit, so that the limit also holds while the router is busy.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Container
from typing import Any, NamedTuple, Protocol
from weakref import WeakValueDictionary

from otpy._runtime.limits import check_can_wait, must_wait
from otpy._runtime.node import Node
from otpy._runtime.offload import wait_until
from otpy._runtime.process_state import Process
from otpy._system.thread_locks import RLock
from otpy.horde._routing._machines.directory import owners_among, shard_of
from otpy.horde._routing._machines.routes import NO_LIMIT, Key, QueueLimit, Route
from otpy.horde._routing.addresses import ROUTER, possible_hosts
from otpy.horde._routing.key_values import KeyedChild, described
from otpy.terms._overflow import admission
from otpy.terms.pid import Pid

MAX_KNOWN = 20_000  # the most pids that a node caches; any other server must be located first
CASTS = ("$casts",)  # notifies the router that ``Targets.changed`` is no longer empty


def limit_of_class(child: KeyedChild) -> QueueLimit:
    """Return the class's mailbox limit, which applies until the server reports its own limit."""
    return child[0]._otpy_limit or NO_LIMIT


class Host(Protocol):
    """A horde that runs on this node."""

    @property
    def takes_questions(self) -> bool: ...
    def server_for(self, identity: bytes) -> Pid: ...


class WaitingCast(NamedTuple):
    """A cast whose sender is blocked until the server's backlog has room."""

    sender: Pid
    body: bytes
    wake: Callable[[], None]


class Backlog:
    """The casts from this node that one server has not acknowledged yet."""

    __slots__ = ("added", "child", "key", "lost", "own", "routed", "senders", "unseen", "waiters")

    def __init__(self, key: Key, child: KeyedChild) -> None:
        self.key = key
        self.child = child
        self.unseen: deque[bytes] = deque()  # casts that the router has not collected yet
        self.routed = 0  # the number of unacknowledged casts that the router has collected
        self.lost = 0  # casts that were refused or dropped, and that the router has yet to report
        self.waiters: OrderedDict[object, WaitingCast] = OrderedDict()
        self.added = 0
        self.own = 0  # how many of the latest casts in a row the server has sent to itself
        self.senders: deque[Pid] = deque()  # the sender of each cast, the oldest first

    @property
    def length(self) -> int:
        return len(self.unseen) + self.routed

    def trim_senders(self) -> None:
        for _ in range(len(self.senders) - self.length):
            self.senders.popleft()


class Place(NamedTuple):
    backlog: Backlog
    number: int


class Targets:
    """A node's cache of the pids of servers, and its backlogs of casts to those servers."""

    def __init__(self) -> None:
        self.lock = RLock()
        # The cached pids by ``(horde, (class, key))``, the oldest first. A pid may be dead by now.
        self.known: OrderedDict[tuple[Any, Any], Pid] = OrderedDict()
        # For each horde that this node does not run: its supervisors, and the owner of each shard.
        self.shards: dict[str, tuple[list[Pid], list[Pid]]] = {}
        self.hosts: WeakValueDictionary[str, Host] = WeakValueDictionary()
        # By horde and node: the supervisors that use, or may use, another database than this node.
        self.barred: dict[str, dict[str, Pid]] = {}
        self.routes: dict[Key, Route] = {}
        self.backlogs: dict[Key, Backlog] = {}
        self.changed: dict[Backlog, None] = {}  # backlogs with changes that the router has not seen

    # Methods that senders call.

    def cast(self, me: Process, key: Key, child: KeyedChild, body: bytes, is_own: bool) -> bool:
        """Queue a cast, or drop it if the backlog is full. Return False if the sender must wait.

        A server that casts to itself (``is_own``) never waits, because it would deadlock.
        """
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
                self._add(backlog, me.pid, body, is_own)
                if verdict == "evict" and len(backlog.unseen) > size:
                    # Drop the oldest cast here. The router trims the casts that it has collected.
                    backlog.unseen.popleft()
                    backlog.trim_senders()
                    backlog.lost += 1
        if was_quiet and not waits:
            me.node.delivery.put_message(ROUTER, CASTS)
        return not waits

    def cast_when_room(self, me: Process, key: Key, child: KeyedChild, body: bytes) -> None:
        """Wait until the server's backlog has room, and add the cast."""
        check_can_wait(described(key[0], child), "await aio.sending(horde.cast, ...)")
        token = object()

        def ask(done: Callable[[], None]) -> None:
            with self.lock:
                self._backlog(key, child).waiters[token] = WaitingCast(me.pid, body, done)
            self.update(me.node, key)

        try:
            wait_until(me, ask)
        finally:
            # Withdraw the cast if the sender was killed or cancelled while it waited.
            with self.lock:
                if key in self.backlogs:
                    self.backlogs[key].waiters.pop(token, None)

    def last_cast(self, key: Key, senders: Container[Pid]) -> Place | None:
        """Return the place of the latest unacknowledged cast from any of ``senders``, or None."""
        with self.lock:
            if (backlog := self.backlogs.get(key)) is not None:
                for later, sender in enumerate(reversed(backlog.senders)):
                    if sender in senders:
                        return Place(backlog, backlog.added - later)
        return None

    def has_left(self, place: Place) -> bool:
        with self.lock:
            return place.number <= place.backlog.added - place.backlog.length

    # Methods that the router calls.

    def has_only_own_casts(self, key: Key) -> bool:
        with self.lock:
            backlog = self.backlogs.get(key)
            return backlog is not None and backlog.own >= backlog.length

    def take_changed(self) -> dict[Backlog, None]:
        with self.lock:
            changed, self.changed = self.changed, {}
        return changed

    def take(self, backlog: Backlog) -> tuple[deque[bytes], int]:
        """Collect a backlog's new casts, and the number of casts that it has refused or dropped."""
        with self.lock:
            taken = backlog.unseen, backlog.lost
            backlog.routed += len(backlog.unseen)
            backlog.unseen = deque()
            backlog.lost = 0
            self.changed.pop(backlog, None)
        return taken

    def update(self, node: Node, key: Key, routed: int | None = None) -> None:
        """Record how many casts the router still holds, and admit the waiting casts that fit."""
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
        """Attach a new router, which takes over any backlogs that a killed router has left."""
        with self.lock:
            self.known.clear()
            self.routes = routes
            self.changed = dict.fromkeys(self.backlogs.values())

    # Methods that both senders and the router call.

    def remember(self, key: Key, child: KeyedChild, pid: Pid) -> None:
        """Cache a server's pid for direct calls, unless a call could overtake a queued cast."""
        with self.lock:
            if key not in self.backlogs and not self.is_barred(key[0], pid):
                self.known[key[0], child] = pid
                if len(self.known) > MAX_KNOWN:
                    self.known.popitem(last=False)

    def forget(self, key: Key, child: KeyedChild) -> None:
        with self.lock:
            self.known.pop((key[0], child), None)

    def learn(self, horde: str, servers: list[Pid]) -> None:
        servers = sorted(servers)
        if servers and self.shards.get(horde, ((),))[0] != servers:
            self.shards[horde] = servers, owners_among({one: one.node for one in servers})

    def host(self, horde: str) -> Host | None:
        """Return this node's part of a horde, or None if it is not running or is about to stop."""
        host = self.hosts.get(horde)
        return host if host is not None and host.takes_questions else None

    def owner(self, key: Key) -> Pid | None:
        """Return the supervisor that was last known to own the shard of ``key``."""
        shards = self.shards.get(key[0])
        owner = None if shards is None else shards[1][shard_of(key[1])]
        return None if owner is None or self.is_barred(key[0], owner) else owner

    # Avoiding nodes on which the horde uses a different database.

    def bar(self, node: Node, horde: str, waiting: list[Pid], foreign: list[Pid]) -> None:
        """Stop sending a horde's requests to the nodes of the given supervisors.

        The ``foreign`` supervisors use a different database, and the ``waiting`` supervisors have
        yet to prove that they use the same one. The ban outlasts this node's own supervisor.
        """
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
        server = barred.get(pid.node) if (barred := self.barred.get(horde)) else None
        return server is not None and server.creation == pid.creation

    def other_hosts(self, node: Node, horde: str) -> list[str]:
        """Return the connected nodes that may be asked about a horde."""
        barred = {one.creation for one in self.barred.get(horde, {}).values()}
        return [x for x in possible_hosts(node) if node.connections.peers.get(x) not in barred]

    # Helpers whose callers must hold ``lock``.

    def _backlog(self, key: Key, child: KeyedChild) -> Backlog:
        backlog = self.backlogs.get(key)
        if backlog is None:
            backlog = self.backlogs[key] = Backlog(key, child)
        return backlog

    def _limit(self, backlog: Backlog) -> QueueLimit:
        route = self.routes.get(backlog.key)
        return limit_of_class(backlog.child) if route is None else route.limit

    def _add(self, backlog: Backlog, sender: Pid, body: bytes, is_own: bool = False) -> None:
        backlog.added += 1
        backlog.own = backlog.own + 1 if is_own else 0
        backlog.senders.append(sender)
        backlog.unseen.append(body)
        self.changed[backlog] = None
        self.known.pop((backlog.key[0], backlog.child), None)
