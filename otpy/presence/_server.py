"""The presence trackers of a node, and the server process of each tracker.

Processes of the node write a tracker's entries themselves, under its lock, and read them without
one. The server sends the changes to the other nodes, applies theirs, and removes the entries of
processes that have ended.

The entries belong to the node, not to the server. So they survive a crash of the server, and can be
read and written while it restarts.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy import process
from otpy._behaviours._ended import Ended
from otpy._behaviours._internal_server import InternalServer
from otpy._behaviours.results import Ok
from otpy._crdt.replica import Replica, yield_between_steps
from otpy._crdt.values import cause_of
from otpy._inspection.names import item
from otpy._runtime._current import current
from otpy._runtime.connections import NodeEnded
from otpy._runtime.dead_pids import DeadPids
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import Process
from otpy._runtime.unreadable import Unread
from otpy.presence._machine import Diff, Presences, Steps
from otpy.terms.errors import NotRegistered
from otpy.terms.messages import NodeUp
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_shutdown
from otpy.terms.signals import Signal
from otpy.terms.texts import shown

LOG = logger("otpy.horde")
Name = str | type
Fetch = Callable[[str, dict[Any, Any]], dict[Any, Any]]
HANDLE_DIFF_INTERVAL = 3.0  # seconds between two starts; a supervisor allows 3 in 5 s
ENDED_AT_ONCE = 200  # ended processes that are removed before other processes run
CHANGED = ("$changed",)  # a message to the server: processes have written entries
GRACE_DUE = ("$look",)  # a message to the server: a grace period may be over


@dataclass(frozen=True, slots=True, repr=False)
class Changed:
    """The message to the process that runs ``handle_diff``. The metadata is in its stored form."""

    diff: Diff


class Tracker:
    """The entries of one tracker, its server, and the process that runs ``handle_diff``."""

    def __init__(self, name: Name, fetch: Fetch, me: Process) -> None:
        self.name = name
        self.fetch = fetch
        self.node = me.node
        self.deaths = me.node.own(Trackers).deaths
        self.replica = Replica(me, local_key(name))
        self.lock = self.replica.lock
        self.presences = Presences(self.replica.map)
        self.running = False  # True from the first start to a graceful stop, also during a restart
        self.ended = Ended(me.pid, CHANGED)
        self.handler: Pid | None = None
        self.attached_at = float("-inf")
        self.waits = False  # True while a ``GRACE_DUE`` is due
        title = f"presence {local_key(name)}"
        problem = Problem(me.node, LOG, "unreadable_values", title, outlives=True)
        # Topic, key and process of the entries that readers have left out.
        self.unread: Unread[tuple[str, str | int, Pid]] = Unread(
            problem, f"{title} has entries that cannot be read"
        )

    def __repr__(self) -> str:
        presences = self.presences
        return (
            f"topics: {len(presences.topics)}, entries: {presences.size()}, "
            f"of this node: {len(presences.local)}"
        )

    def serve(self, me: Process) -> None:
        """Let a new server take over, which is the replica's new identity."""
        with self.lock:
            if self.replica.me is not me:
                held = self.replica.map
                held.me = me.pid
                self.replica = Replica(me, local_key(self.name))
                self.replica.lock = self.lock
                self.replica.map = self.replica.exchange.map = held
            self.ended = Ended(me.pid, CHANGED)  # notes the processes that end from now on
            self.running = True
            self.waits = False
            for pid in list(self.presences.held):
                if pid not in self.node.procs:
                    self.presences.pid_down(pid)
            self.presences.restore()

    def stop(self) -> None:
        """Remove the entries from the other nodes. They come back if the tracker starts again."""
        with self.lock:
            self.presences.withdraw()
            self.running = False
        self.unread.retry(lambda _: None)

    def cause(self, entry: tuple[str, str | int, Pid]) -> str | None:
        topic, key, pid = entry
        return cause_of(self.presences.topics.get(topic, {}).get(key, {}).get(pid))

    def work[T](self, steps: Steps[T]) -> T:
        """Carry out work of the machine, as the server; between two steps other processes run."""
        while True:
            with self.lock:
                try:
                    next(steps)
                except StopIteration as end:
                    result: T = end.value
                    return result
            yield_between_steps()

    def changed(self) -> None:
        self.ended.wake(self.node)

    def attach(self, handler: Pid) -> float:
        """Report all changes to a process from now on, and first all entries as joins.

        If the last process began less than ``HANDLE_DIFF_INTERVAL`` ago, return the seconds to wait
        before the next call. An error that each start repeats would soon end the supervisor, and
        the tracker.
        """
        now = self.node.clock.now()
        with self.lock:
            wait = self.attached_at + HANDLE_DIFF_INTERVAL - now
            if wait > 0:
                return wait
            self.handler, self.attached_at = handler, now
            first = self.presences.everything()
            if first:
                self.node.delivery.put_message(handler, Changed(first))
        return 0.0


class Trackers:
    """The trackers of one node, and the processes of other nodes that are known to be dead."""

    def __init__(self) -> None:
        self.table: dict[str, Tracker] = {}
        self.deaths = DeadPids(lambda pid: False)  # the tracker there removes them in a moment

    def ended(self, pid: Pid) -> list[Signal]:
        found = [one for one in list(self.table.values()) if pid in one.presences.held]
        return [signal for tracker in found for signal in tracker.ended.note(pid)]


def find(node: Node, name: Name) -> Tracker:
    found = node.own(Trackers).table.get(name if type(name) is str else local_key(name))
    if found is None or not found.running:
        raise NotRegistered(f"unknown presence: {shown(name)}")
    return found


class PresenceServer(InternalServer[Tracker]):
    title = "Presence"

    def init(self, arg: tuple[Name, Fetch]) -> Any:
        process.flag(trap_exit=True)
        me = current()
        trackers = me.node.own(Trackers)
        name, fetch = arg
        tracker = trackers.table.get(local_key(name))
        if tracker is None:
            tracker = trackers.table[local_key(name)] = Tracker(name, fetch, me)
        tracker.fetch = fetch
        tracker.serve(me)
        me.node.delivery.death_listeners["presence"] = trackers.deaths.mark_dead
        me.node.end_listeners["presence"] = trackers.ended
        me.node.listings["presence"] = partial(_list_trackers, me.node, trackers)
        me.node.connections.end_readers[me.pid] = None
        tracker.replica.start()
        self._settle(tracker)
        return Ok(tracker)

    def handle_info(self, message: Any, tracker: Tracker, /) -> Any:
        presences, replica = tracker.presences, tracker.replica
        peers = current().node.connections.peers
        match message:
            case (str("$changed"),):
                tracker.ended.woken()
            case (str("$look"),):
                tracker.waits = False
            case NodeEnded(node):
                if node not in peers:
                    with tracker.lock:
                        presences.node_ended(node)
            case _:
                keys = replica.handle(message)
                if keys is None:
                    return super().handle_info(message, tracker)
                tracker.work(presences.changed(keys))
                if isinstance(message, NodeUp) and message.node in peers:
                    with tracker.lock:
                        presences.node_up(peers[message.node])
                if message == ("$tick",):
                    tracker.unread.retry(tracker.cause)
                if message == ("$tick",) and replica.exchange.is_first():
                    with tracker.lock:
                        presences.forget(replica.me.node.clock.now())
        self._settle(tracker)
        return None

    def _settle(self, tracker: Tracker) -> None:
        """Remove the entries of ended processes, send what has changed, and report it."""
        presences, node = tracker.presences, tracker.node
        while True:
            others = [peer.pid for peer in tracker.replica.exchange.peers.values()]
            wait = tracker.work(presences.refresh(others, node.clock.now()))
            with tracker.lock:
                for pid in tracker.ended.take(ENDED_AT_ONCE):
                    presences.pid_down(pid)
                diffs, handler = presences.take_diffs(), tracker.handler
            tracker.replica.flush()
            if handler is not None:
                for diff in diffs:
                    node.delivery.put_message(handler, Changed(diff))
            if not tracker.ended.pids:
                break
            yield_between_steps()
        if wait is not None and not tracker.waits:
            tracker.waits = True
            process.send_after(tracker.replica.me.pid, GRACE_DUE, wait)

    def terminate(self, reason: Any, state: Tracker) -> None:
        if is_shutdown(reason):
            state.stop()
            state.replica.flush()


def _list_trackers(node: Node, found: Trackers, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the trackers with the entries of all nodes; with ``own`` none: nobody leads one."""
    for name, tracker in [] if own else list(found.table.items()):
        if tracker.running:
            presences = tracker.presences
            more: Any = {"entries": presences.size(), "here": len(presences.local)}
            yield item(node, name, "presence", leads=False, topics=len(presences.topics), **more)
