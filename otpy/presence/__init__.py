"""Presence: which processes of the cluster are in a topic, such as the users of a chat room.

Start the child ``Presence``, the *tracker*, under the same name on every node. Pass that name to
the functions of this module as ``presence``::

    children = [(Presence, {"name": "users"})]

``presence.track`` creates an *entry*, which lists a process in a topic under a key, with some
metadata. A topic is a string, and a key is a string or an integer, such as a user's id. The entry
disappears when its process ends. Each node has a copy of all entries, so reading never waits.

If the tracker or your ``handle_diff`` crashes, the tracked processes keep running, and the tracker
restarts with all its entries.

Metadata must be a value that can be sent to other nodes. If it is a container, such as a dict, each
read gives you a new copy. A node that cannot decode an entry's metadata leaves the entry out, and
reports this as ``unreadable_values``. The entry appears within a second after the node has imported
the missing class.

## Joins and leaves

To react when somebody joins or leaves, subclass ``Presence`` and define ``handle_diff``. Start your
class as the child, and pass the class in place of the tracker's name. ``handle_diff`` runs on every
node, so this example uses ``pubsub.local_broadcast``, which reaches only the subscribers of the
same node:

```python
from otpy import Presence, PubSub, presence, process, pubsub, self_pid, supervisor


class Users(Presence):
    def handle_diff(self, diff, state):
        for room, (joins, leaves) in diff.items():
            pubsub.local_broadcast("chat", room, [name for name, meta in joins])


supervisor.start_link([(PubSub, {"name": "chat"}), Users])
pubsub.subscribe("chat", "garden")
presence.track(Users, self_pid(), "garden", "ann", {"device": "phone"})
print(process.receive(list))  # ['ann']
```

## When nodes fail

Users should vanish from the list when their node is gone, but not at every hiccup of the network.
So the other nodes wait a little if they cannot be sure:

- If a node stops, or its program is killed, its users leave at once.
- If its connection breaks for a moment, or its ``Presence`` process crashes, they stay.
- If it falls silent, its host is gone, or the network splits, they leave 5 seconds after the
  connection is lost.
- If it comes back, they are listed again, with all changes made meanwhile.

A silent node counts as connected for up to ``net_ticktime``, 10 seconds by default. So if a host
loses power, its users stay listed for up to 15 seconds in all. During a split, each side goes on
listing its own users.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Generic, TypedDict, TypeVar, overload

from otpy import gen_server, process, supervisor
from otpy._behaviours._loop import NOW
from otpy._behaviours._server_loop import Loop
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, check_may_start, keywords, of_class
from otpy._behaviours.results import Next
from otpy._crdt.values import cause_of, checked_scalar, loaded, loaded_or_cause, stored
from otpy._distribution.codec import DecodeError
from otpy._runtime._current import current
from otpy._runtime.marks import handles_message
from otpy._runtime.problems import Problem
from otpy._runtime.unreadable import RETRY_INTERVAL, Unread
from otpy.gen_server import GenServer
from otpy.presence._server import LOG, Changed, PresenceServer, Tracker, find
from otpy.terms.errors import AlreadyRegistered, BadArgument, NotRegistered
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import CalledBack, type_of

S = TypeVar("S")
Name = str | type
Key = str | int
Metas = list[tuple[Key, Any]]
Join = tuple[str, Key, Any]  # topic, key and stored metadata
Diff = dict[str, tuple[Metas, Metas]]  # joins and leaves, by topic
ATTACH = object()  # the message that ends the pause after a crash
READ_AGAIN = object()  # the message of a timer: try the joins that could not be read
ALL: Any = object()  # stands for every topic and key
INT_LIMIT = 2**63  # keys that are greater numbers cannot be sent


@dataclass(frozen=True, slots=True)
class Attached:
    """The argument of the process that runs ``handle_diff``: its tracker, and that of ``init``."""

    name: Name
    arg: Any


class PresenceLoop(Loop):
    """The loop of a ``Presence``, which also handles the changes that its tracker reports."""

    __slots__ = ("tracker", "unread", "withheld")

    def __init__(self, module: Any, arg: Any, *rest: Any) -> None:
        if not isinstance(arg, Attached):
            raise BadArgument(f"start {type(module).__name__} as a child, or with its start_link")
        super().__init__(module, arg.arg, *rest)
        self.tracker = arg.name
        self.unread: Unread[Join] | None = None  # None while no timer runs
        self.withheld = Counter[Join]()  # the joins that ``handle_diff`` has not got yet

    def answer_starter(self, ok: bool, value: Any) -> None:
        """Answer the starter; after ``init`` let the tracker report changes."""
        if ok:
            self._attach()
        super().answer_starter(ok, value)

    def _attach(self) -> None:
        wait = find(self.proc.node, self.tracker).attach(self.proc.pid)
        if wait:
            process.send_after(self.proc.pid, ATTACH, wait)

    @handles_message
    def handle(self, item: Any) -> Any:
        if item is ATTACH:
            self._attach()
            return None
        if item is not READ_AGAIN and type_of(item) is not Changed:
            return super().handle(item)
        if self.special and (later := self.divert(item, type_of(item))) is not NOW:
            return later
        diff = self._read_again() if item is READ_AGAIN else self._readable(item.diff)
        return self._run(self.module.handle_diff, diff, item) if diff else None

    def _readable(self, stored_diff: Diff) -> Diff:
        """Return changes as users know them, without the entries that cannot be read here."""
        diff: Diff = {}
        for topic, (joins, leaves) in stored_diff.items():
            left = [one for key, meta in leaves for one in self._leave((topic, key, meta))]
            joined = [one for key, meta in joins for one in self._join((topic, key, meta))]
            if joined or left:
                diff[topic] = (joined, left)
        return diff

    def _join(self, join: Join) -> Metas:
        try:
            return [(join[1], loaded(join[2]))]
        except DecodeError as error:
            if self.unread is None:
                title = f"{type(self.module).__qualname__}.handle_diff"
                problem = Problem(self.proc.node, LOG, "unreadable_values", title)
                self.unread = Unread(problem, f"{title} misses entries that cannot be read")
                process.send_after(self.proc.pid, READ_AGAIN, RETRY_INTERVAL)
            self.unread.add(join, str(error))
            self.withheld[join] += 1
            return []

    def _leave(self, join: Join) -> Metas:
        if self.unread is None or join not in self.withheld:
            return [(join[1], loaded_or_cause(join[2]))]
        self.withheld[join] -= 1
        if not self.withheld[join]:
            del self.withheld[join]
            self.unread.discard(join)
        return []

    def _read_again(self) -> Diff:
        """Return the joins that can be read by now."""
        assert self.unread is not None
        diff: Diff = {}
        for join in self.unread.retry(lambda join: cause_of(join[2])):
            joins, _ = diff.setdefault(join[0], ([], []))
            joins += [(join[1], join[2])] * self.withheld.pop(join)
        if self.unread:
            process.send_after(self.proc.pid, READ_AGAIN, RETRY_INTERVAL)
        else:
            self.unread = None
        return self._readable(diff)


class PresenceOptions(TypedDict, total=False):
    """The options in ``(Presence, {...})``."""

    name: Name
    arg: Any


class Presence(GenServer[S], Generic[S]):
    """The child that tracks who is present in each topic, for the module ``otpy.presence``.

    Give every node the same child, such as ``(Presence, {"name": "users"})``. To react when
    somebody joins or leaves, start [a subclass](otpy.presence.md#joins-and-leaves) instead. Its
    name defaults to the class itself.

    Your subclass is a ``GenServer``, with the usual class options and callbacks. To pass an
    argument to its ``init``, write the child as ``(Users, {"arg": value})``.
    """

    _otpy_takes_name = False  # its name is in its argument

    _otpy_loop = PresenceLoop

    @classmethod
    def _otpy_callbacks(cls) -> Iterable[str]:
        return (*super()._otpy_callbacks(), "handle_diff")

    def handle_diff(self, diff: Diff, state: S, /) -> Next[S]:
        """React to entries that have joined or left.

        ``diff`` is ``{topic: (joins, leaves)}``, where both lists hold ``(key, meta)`` pairs. An
        update appears as a leave with the old metadata and a join with the new. You can return the
        same results as from ``handle_info``.

        This method runs on every node, for the changes of all nodes. In the first call after a
        start, all existing entries appear as joins.

        If one of your callbacks raises, only the process that runs the callbacks restarts. It gets
        its first changes no earlier than 3 seconds after its previous start, so a recurring error
        does not bring the whole tracker down.
        """
        return None

    @classmethod
    def fetch(cls, topic: str, presences: dict[Key, Any], /) -> dict[Key, Any]:
        """Override this to change the result of ``presence.list_``, which you get as ``presences``.

        For example, you can add the users' names from a database. The method runs in the process
        that calls ``presence.list_``.
        """
        return presences

    @classmethod
    def start_link(cls, arg: PresenceOptions | AnyOptions | None = None, /) -> Pid:
        """Start this node's part of the tracker, linked to the caller; return a supervisor's pid.

        Raises ``StartError``, ``BadArgument`` and ``NotAName``; in a coroutine ``WouldBlockLoop``.
        """
        check_may_start(cls, Presence, "Presence")
        name, given = _options(cls, arg)
        children = [ChildSpec("tracker", (_start_tracker, (name, cls)), modules=(PresenceServer,))]
        base: Any = Presence
        if cls.handle_diff is not base.handle_diff:
            handler = (gen_server.start_link, (cls, Attached(name, given)))
            children.append(ChildSpec("handler", handler, modules=(cls,)))
        return supervisor.start_link(children, strategy="one_for_one")

    @classmethod
    def child_spec(cls, arg: PresenceOptions | AnyOptions | None, /) -> ChildSpec:
        """Return the child specification; the id is the tracker's name."""
        return of_class(cls, arg, id=_options(cls, arg)[0], type="supervisor")


def _start_tracker(name: Name, module: type[Presence[Any]]) -> Pid:
    return gen_server.start_link(PresenceServer, (name, module.fetch), name=name)


def _options(cls: type[Presence[Any]], arg: Any) -> tuple[Name, Any]:
    given = {} if arg is None else keywords(cls.__name__, "Presence", arg, PresenceOptions)
    if cls is Presence and "name" not in given:
        raise BadArgument('Presence needs a name: (Presence, {"name": "users"})')
    name = given.get("name", cls)
    local_key(name)
    return name, given.get("arg")


# Tracking. These functions change a table of this node. They never wait.


def track(presence: Name, pid: Pid, topic: str, key: Key, meta: Any) -> None:
    """List a process of this node in a topic under a key, with the metadata ``meta``.

    The entry stays until the process ends, or you call ``presence.untrack``. Several processes can
    have the same key. When the function returns, this node sees the entry, and the message to the
    other nodes is on its way. In Elixir, this is ``Phoenix.Tracker.track/5``.

    Raises ``AlreadyRegistered`` if the process already has this key in this topic, and
    ``NotRegistered`` if the tracker does not run on this node. Raises ``NotSendable`` for metadata
    that cannot be sent or a string that is not valid Unicode, and ``BadArgument`` for other invalid
    arguments.
    """
    tracker = _tracker("track", presence, pid, topic, key)
    kept = stored(meta)
    with tracker.lock:
        new = tracker.presences.track(pid, topic, key, kept)
        if new and pid not in tracker.node.procs:
            tracker.presences.pid_down(pid)  # it had ended before it was tracked
    if not new:
        raise AlreadyRegistered(key, pid)
    tracker.changed()


def update(presence: Name, pid: Pid, topic: str, key: Key, meta: CalledBack[Any]) -> None:
    """Replace the metadata of an entry by ``meta``, or by ``meta(old)`` if it is a function.

    If another process changes the metadata meanwhile, the function is called again.

    Raises ``NotRegistered`` if there is no such entry, otherwise as ``track``.
    ``Phoenix.Tracker.update/5``.
    """
    tracker = _tracker("update", presence, pid, topic, key)
    presences = tracker.presences
    while (old := presences.row(pid, topic, key)) is not None:
        new = stored(meta(loaded(old[1])) if callable(meta) else meta)
        with tracker.lock:
            if presences.update(old, topic, key, new):
                break
    else:
        raise NotRegistered(f"{pid!r} is not present in {shown(topic)} as {shown(key)}")
    tracker.changed()


@overload
def untrack(presence: Name, pid: Pid) -> None: ...
@overload
def untrack(presence: Name, pid: Pid, topic: str, key: Key) -> None: ...
def untrack(presence: Name, pid: Pid, topic: Any = ALL, key: Any = ALL) -> None:
    """Remove an entry, if it exists; without topic and key, all entries of the process.

    ``Phoenix.Tracker.untrack/2,4``.
    """
    whole = topic is ALL and key is ALL
    tracker = _tracker("untrack", presence, pid, "" if whole else topic, "" if whole else key)
    with tracker.lock:
        if whole:
            tracker.presences.pid_down(pid)
        else:
            tracker.presences.untrack(pid, topic, key)
    tracker.changed()


def _tracker(what: str, presence: Name, pid: Any, topic: Any, key: Any) -> Tracker:
    node = current().node
    tracker = find(node, presence)
    if not isinstance(pid, Pid) or not node.is_here(pid):
        raise BadArgument(f"presence.{what}: {shown(pid)}; expected a process of {node.name}")
    _check_topic(what, topic)
    _check_key(what, key)
    checked_scalar(topic, "topic")
    checked_scalar(key, "key")
    return tracker


def _check_topic(what: str, topic: Any) -> None:
    if type(topic) is not str:
        raise BadArgument(f"presence.{what}: the topic {shown(topic):.80}; expected a str")


def _check_key(what: str, key: Any) -> None:
    if type(key) is not str and not (type(key) is int and -INT_LIMIT <= key < INT_LIMIT):
        raise BadArgument(f"presence.{what}: the key {shown(key):.80}; expected a str or an int")


# Reading. These functions read a table of this node. They never wait.


def list_(presence: Name, topic: str) -> dict[Key, Any]:
    """Return who is present in a topic, as ``{key: {"metas": [meta, ...]}}``.

    The list under "metas" has the metadata of each process with that key, in the same order on all
    nodes. If your subclass of ``Presence`` defines ``fetch``, you get that method's result instead.

    Raises ``NotRegistered`` if the tracker does not run on this node, and ``BadArgument`` for an
    invalid argument. In Elixir, this is ``Phoenix.Presence.list/2``.
    """
    _check_topic("list_", topic)
    tracker = find(current().node, presence)
    found: dict[Key, Any] = {}
    for key, metas in tracker.presences.topics.get(topic, {}).copy().items():
        living = _living(tracker, topic, key, metas)
        if living:
            found[key] = {"metas": [meta for _, meta in living]}
    return tracker.fetch(topic, found)


def get_by_key(presence: Name, topic: str, key: Key) -> list[tuple[Pid, Any]]:
    """Return the processes that are present under a key, as ``[(pid, meta)]``.

    Raises as ``list_``. ``Phoenix.Tracker.get_by_key/3``.
    """
    _check_topic("get_by_key", topic)
    _check_key("get_by_key", key)
    tracker = find(current().node, presence)
    metas = tracker.presences.topics.get(topic, {}).get(key, {})
    return _living(tracker, topic, key, metas)


def _living(tracker: Tracker, topic: str, key: Key, metas: dict[Pid, Any]) -> list[tuple[Pid, Any]]:
    """Return the processes that are not known to have ended, with their metadata, sorted."""
    node = tracker.node
    procs, dead_pids = node.procs, tracker.deaths.pids
    living: list[tuple[Pid, Any]] = []
    for pid, meta in list(metas.items()):
        if pid in procs or not (pid in dead_pids or node.is_here(pid)):
            try:
                living.append((pid, loaded(meta)))
            except DecodeError as error:
                tracker.unread.add((topic, key, pid), str(error))
    if len(living) > 1:
        living.sort(key=itemgetter(0))
    return living


__all__ = ["Presence", "get_by_key", "list_", "track", "untrack", "update"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
