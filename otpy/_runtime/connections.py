"""The connections of a node: its peers, their sessions, node monitors and busy peers."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from otpy._runtime._current import THREAD, may_wait
from otpy._runtime.offload import wait_until
from otpy._runtime.ports import Congested, NodeType
from otpy._runtime.process_state import NodeGone, Process
from otpy._system.thread_locks import RLock
from otpy.terms.errors import Busy, NotDistributed
from otpy.terms.messages import NodeDown, NodeUp
from otpy.terms.pid import Creation, Pid

if TYPE_CHECKING:
    from otpy._runtime.node import Node


# The sessions with other nodes, as the processes of this node know them.
#
# Sessions with a node are numbered: the number is how many ended before. A process that sends to
# that node, or receives from it, belongs to the session that is up, or to the next one if none is.
# When the session ends, the process gets a ``NodeGone``, which breaks its links, monitors and
# calls.
#
# A busy process handles that signal some time after the session has ended. What it sends meanwhile
# is dropped with the old session. If it arrived in the next one, the other node would have links,
# calls and processes that have failed for their owner.


class Sessions:
    """The sessions of one node, and the processes that use them.

    ``Process.peers`` maps each other node to the session to which the process believes its signals
    belong. The process is in ``users`` or ``unnotified`` for a node exactly as long as ``peers``
    has that node.
    """

    def __init__(self) -> None:
        self.lock = RLock()  # nothing else is taken under it
        self.ended: dict[str, int] = {}  # how many, which is the number of the present session
        self.up: dict[str, int] = {}  # the number of each session that was announced as up
        self.users: dict[str, dict[Process, None]] = {}
        # Processes that have not handled the end of a session yet, with the number of the last one.
        self.unnotified: dict[str, dict[Process, int]] = {}

    def present(self, peer: str) -> int:
        """Return the number of the session that is up, or of the next one."""
        return self.ended.get(peer, 0)

    def of(self, proc: "Process", peer: str) -> int:
        """Return the session for a signal of the process, which will be notified of its end."""
        believed = proc.peers.get(peer) if proc.peers is not None else None
        return self.enter(proc, peer) if believed is None else believed

    def enter(self, proc: "Process", peer: str) -> int:
        """Register a process to be notified when the present session ends.

        Returns the session to which its signals belong: an earlier one if the process has not
        handled the end of that yet.
        """
        number = self.ended.get(peer, 0)
        if proc.peers is not None and proc.peers.get(peer) == number:
            return number
        with self.lock:
            number = self.ended.get(peer, 0)
            self.users.setdefault(peer, {})[proc] = None
            if proc.peers is None:
                proc.peers = {}
            if proc not in self.unnotified.get(peer, ()):
                proc.peers[peer] = number
            return proc.peers[peer]

    def end(self, peer: str) -> None:
        """End the session. The caller holds the router's lock, so nothing is sent meanwhile."""
        with self.lock:
            number = self.ended[peer] = self.ended.get(peer, 0) + 1
            late = dict((proc, number) for proc in self.users.pop(peer, {}) if proc.alive)
            if late:
                self.unnotified.setdefault(peer, {}).update(late)

    def to_notify(self, peer: str) -> tuple[int, "list[Process]"]:
        """Return how many sessions have ended, and the processes to notify of the last end."""
        with self.lock:
            number = self.ended.get(peer, 0)
            unnotified = self.unnotified.get(peer, {})
            return number, list(proc for proc, last in unnotified.items() if last == number)

    def mark_notified(self, proc: "Process", peer: str, number: int) -> None:
        """Note that a process has handled the end of a session. It now sends in the next one."""
        with self.lock:
            unnotified = self.unnotified.get(peer, {})
            if unnotified.get(proc) != number or proc.peers is None:
                return  # a later end is on its way to the process
            self._forget_unnotified(proc, peer)
            if proc in self.users.get(peer, ()):
                proc.peers[peer] = self.ended[peer]
            else:
                del proc.peers[peer]

    def forget_node(self, peer: str) -> None:
        """Forget the sessions with a departed node, unless a process still has one's number."""
        with self.lock:
            if not (peer in self.up or self.users.get(peer) or self.unnotified.get(peer)):
                self.ended.pop(peer, None)
                self.users.pop(peer, None)

    def is_late(self, proc: "Process | None", peer: str) -> bool:
        """Return whether a process has yet to handle the end of a session. False for None."""
        return proc in self.unnotified.get(peer, ())

    def forget(self, proc: "Process") -> None:
        with self.lock:
            for peer in proc.peers or ():
                self.users.get(peer, {}).pop(proc, None)
                self._forget_unnotified(proc, peer)

    def _forget_unnotified(self, proc: "Process", peer: str) -> None:
        unnotified = self.unnotified.get(peer, {})
        if unnotified.pop(proc, None) is not None and not unnotified:
            del self.unnotified[peer]


# Node monitors, which notify a process once when a node goes down: OTP's ``monitor_node``.
#
# A monitor belongs to the session that is up when it is set. A monitor that is set after the end of
# a session belongs to the next attempt to connect, even if the monitors of the session have not
# been notified yet.


class NodeMonitors:
    """Node monitors, numbered so that a failed attempt to connect ends only its own monitor."""

    def __init__(self) -> None:
        self.lock = RLock()
        self.table: dict[str, dict[Pid, list[int]]] = {}
        self.ended: dict[str, dict[Pid, list[int]]] = {}  # the monitors of sessions that are over

    def add(self, peer: str, pid: Pid, number: int) -> None:
        with self.lock:
            self.table.setdefault(peer, {}).setdefault(pid, []).append(number)

    def drop(self, peer: str, pid: Pid, number: int | None = None) -> bool:
        """Remove a monitor, the latest without ``number``; return whether it was there."""
        with self.lock:
            holders = self.table.get(peer, {})
            held = holders.get(pid, [])
            if not held or (number is not None and number not in held):
                return False
            held.remove(held[-1] if number is None else number)
            if not held:
                del holders[pid]
            if not holders:
                del self.table[peer]
            return True

    def end(self, peer: str) -> None:
        """End the session with a node: monitors added from now on do not belong to it."""
        with self.lock:
            self.ended[peer] = self.table.pop(peer, {})

    def take(self, peer: str) -> list[tuple[Pid, int]]:
        """Remove the monitors of the ended session; return how many each process had."""
        with self.lock:
            return list((pid, len(held)) for pid, held in self.ended.pop(peer, {}).items())

    def forget(self, pid: Pid) -> None:
        with self.lock:
            for peer in list(peer for peer, holders in self.table.items() if pid in holders):
                del self.table[peer][pid]
                if not self.table[peer]:
                    del self.table[peer]


class SessionUp(NodeUp, frozen=True):
    """A ``NodeUp`` with the number of the session, for the servers of the cluster."""

    session: int = 0


class NodeEnded(msgspec.Struct, frozen=True):
    """The message that a lost node has probably ended.

    Either the node announced its end, or its host refuses connections to its port. The message
    follows the ``NodeDown``, and may be repeated. It is not sent for a node that is merely silent.
    """

    node: str


class NodeExited(msgspec.Struct, frozen=True):
    """The message that a lost node's OS process has exited, as seen by a node on the same host.

    Unlike ``NodeEnded``, this is certain. If the message is sent at all, it follows the
    ``NodeDown``.
    """

    creation: Creation


def is_of(which: NodeType, hidden: bool) -> bool:
    return which == "all" or (which == "hidden") == hidden


class Connections:
    def __init__(self, node: "Node") -> None:
        self.node = node
        # If this node is a local fallback for a node that could not join its cluster, this text
        # says why.
        self.why_local: str | None = None
        self.peers: dict[str, Creation] = {}
        self.hidden: dict[str, None] = {}  # the peers with a hidden connection
        # Peers that read more slowly than we send, and processes with a large message on its way.
        self.busy: dict[Congested, None] = {}
        self.sessions = Sessions()
        self.monitors = NodeMonitors()
        self.watchers: dict[Pid, dict[NodeType, int]] = {}
        self.session_readers: dict[Pid, None] = {}  # the watchers that receive ``SessionUp``
        self.end_readers: dict[Pid, None] = {}  # the processes that receive ``NodeEnded``
        self.exit_readers: dict[Pid, None] = {}  # the processes that receive ``NodeExited``
        self.since: dict[str, float] = {}  # when each session began
        self.inspectors: dict[str, None] = {}  # the peers that only inspect this node
        # Returns the other voters of each Raft cluster in which this node has a vote.
        self.raft_voters: Callable[[], list[tuple[str, ...]]] = list

    def visible(self) -> list[str]:
        """Return the connected nodes that share names, locks, leases and groups with this one."""
        return [name for name in list(self.peers) if name not in self.hidden]

    def counted(self) -> list[str]:
        return [name for name in list(self.peers) if name not in self.inspectors]

    def sees(self, name: str) -> bool:
        return name in self.peers and name not in self.hidden

    def is_otpy(self, name: str) -> bool:
        return (router := self.node.router) is not None and router.is_otpy(name)

    # Sessions that begin and end.

    def peer_up(self, creation: Creation, hidden: bool = False, inspects: bool = False) -> None:
        """Register a new session with another node, and notify the processes that watch nodes.

        ``inspects`` is True for the node of a command that only inspects this one.
        """
        if hidden:
            self.hidden[creation.node] = None
        if inspects:
            self.inspectors[creation.node] = None
        self.since[creation.node] = self.node.clock.now()
        session = self.sessions.up[creation.node] = self.sessions.present(creation.node)
        self.peers[creation.node] = creation
        self.node.delivery.remote_limits.began(creation.node)
        self._emit("node_up", inspects, node=creation.node, hidden=hidden)
        self._notify_watchers(SessionUp(creation.node, "hidden" if hidden else "visible", session))

    def peer_down(self, creation: Creation, reason: Any) -> None:
        """Handle the end of a session, after everything received in it has been delivered.

        Links, monitors and calls break first. A process gets the ``NodeDown`` after every ``Down``
        and ``Exit`` of the node, because signals to one process keep their order.
        """
        peer = creation.node
        self.peers.pop(peer, None)
        hidden = peer in self.hidden
        self.hidden.pop(peer, None)
        self.sessions.up.pop(peer, None)
        number, procs = self.sessions.to_notify(peer)
        for proc in procs:
            proc.submit(NodeGone(proc.pid, peer, number))
        self.node.delivery.remote_limits.forget(peer)
        inspects = peer in self.inspectors
        self.inspectors.pop(peer, None)
        lasted = self.node.clock.now() - self.since.pop(peer, self.node.clock.now())
        self._emit(
            "node_down", inspects, node=peer, reason=reason, hidden=hidden, connected_seconds=lasted
        )
        down = NodeDown(peer, reason, "hidden" if hidden else "visible")
        for pid, times in self.monitors.take(peer):
            self._notify(pid, down, times)
        self._notify_watchers(down)

    def has_ended(self, peer: str) -> None:
        for pid in list(self.end_readers):
            self._notify(pid, NodeEnded(peer))

    def has_exited(self, creation: Creation) -> None:
        for pid in list(self.exit_readers):
            self._notify(pid, NodeExited(creation))

    def _emit(self, event: str, inspects: bool, **data: Any) -> None:
        if inspects:
            self.node.events.emit_unkept(event, data)
        else:
            self.node.events.emit(event, **data)

    def connect_failed(self, peer: str, pid: Pid, number: int) -> None:
        if self.monitors.drop(peer, pid, number):
            self._notify(pid, NodeDown(peer, "connection_setup_failed"))

    # The processes that watch nodes.

    def watch(self, proc: Process) -> list[SessionUp]:
        """Notify a server of the cluster of ``visible`` nodes from now on; return the present ones.

        Each session is announced with a ``SessionUp``.
        """
        # Refuse on a local fallback node, because each worker would otherwise act as if it were the
        # whole cluster.
        if why := self.why_local:
            raise NotDistributed(f"this needs a cluster, and {self.node.name} is in none: {why}")
        self.session_readers[proc.pid] = None
        self.watchers[proc.pid] = {"visible": 1}
        up = self.sessions.up
        return [SessionUp(name, session=up[name]) for name in self.visible() if name in up]

    def forget(self, proc: Process) -> None:
        if proc.peers is not None:
            self.sessions.forget(proc)
        self.watchers.pop(proc.pid, None)
        self.session_readers.pop(proc.pid, None)
        self.end_readers.pop(proc.pid, None)
        self.exit_readers.pop(proc.pid, None)
        if self.monitors.table:
            self.monitors.forget(proc.pid)

    def _notify_watchers(self, message: NodeUp | NodeDown) -> None:
        hidden = message.node_type == "hidden"
        for pid, watched in list(self.watchers.items()):
            times = sum(times for which, times in list(watched.items()) if is_of(which, hidden))
            if not times:
                continue
            if isinstance(message, SessionUp) and pid not in self.session_readers:
                self._notify(pid, NodeUp(message.node, message.node_type), times)
            else:
                self._notify(pid, message, times)

    def _notify(self, pid: Pid, message: object, times: int = 1) -> None:
        if (proc := self.node.procs.get(pid)) is not None:
            proc.put_many([message] * times)

    # Waiting for a peer that receives more slowly than processes send: Erlang's busy port.

    def wait_until_writable(self, me: Process, peer: str) -> None:
        """Wait, as the current process, until more can be sent to ``peer``.

        The process waits while the peer is busy, and while a large message of its own is being
        sent. otpy's own processes do not wait, because other processes wait for them. Raises
        ``Busy`` in a coroutine, which cannot wait here, and ``ProcessExit`` if the process is ended
        meanwhile.
        """
        for held in (peer, (peer, me.pid)):
            while held in self.busy and self._must_wait(me):
                self._wait(me, held)

    def is_busy(self, me: Process, peer: str) -> bool:
        held = peer in self.busy or (peer, me.pid) in self.busy
        return held and self._must_wait(me)

    def _must_wait(self, me: Process) -> bool:
        own = me.sched is not None and me.sched is not self.node.user
        return self.node.router is not None and not own and THREAD.pending_signals is None

    def _wait(self, me: Process, held: Congested) -> None:
        node, peer = self.node, held if isinstance(held, str) else held[0]
        node.events.emit("busy_peer", peer=peer, pid=me.pid)
        if not may_wait():
            raise Busy(f"{peer} is busy: send later, or from a process that can wait")
        if (router := node.router) is not None:  # else it has just been stopped: nobody is busy
            wait_until(me, partial(router.when_free, held))
