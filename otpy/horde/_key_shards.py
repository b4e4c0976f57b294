"""A server's part in the directory of keys: it carries out the rules of ``_machines/shards.py``.

It also ends the second copy of a key after a long split. The owner of the shard tells each host of
the key about the others, and they compare their processes. One with an entry goes on; otherwise one
that has had a request or begun with a state; otherwise the later one.
"""

from itertools import islice
from typing import TYPE_CHECKING, Any

from otpy import process
from otpy.crdt._machines.replicated_map import Key
from otpy.horde._key_loop import KeyLoop
from otpy.horde._machines.key_rows import ACTIVE, Moved
from otpy.horde._machines.shards import Claim, Grant, Identities, Release, shard_of
from otpy.horde._machines.supervisor import Gone
from otpy.horde._machines.table import GONE
from otpy.horde._reports import LOG
from otpy.horde._upgrade import OldMembers
from otpy.runtime._current import current
from otpy.terms.node_messages import NodeMessage, by_tag, from_tuple
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

if TYPE_CHECKING:
    from otpy.horde._supervisor_server import State

TAG = "shards"  # begins each message; then come its sender and its body
MOVES_AT_ONCE = 1_000  # keys that are moved in a second by an active redistribution
RETURN_TIME = 30.0  # seconds in which the parcels of a node that was gone have been taken
Rank = tuple[bool, float, str, Pid]  # whether a process has a state, its start, its node, its pid


class Contest(NodeMessage, frozen=True, tag="contest"):
    """Tell a host that the supervisor ``rival`` has these of its keys, too."""

    rival: Pid
    identities: list[bytes]


class Copies(NodeMessage, frozen=True, tag="copies"):
    """Tell a rival the ranks of the sender's processes of contested keys."""

    processes: list[tuple[bytes, Rank]]


class InUse(NodeMessage, frozen=True, tag="in_use"):
    """Say that the horde has had keys, so that a listing must ask the other nodes."""


KINDS = by_tag((Claim, Grant, Release, Contest, Copies, InUse))


class Shards:
    """The shards of one server, whose process calls all methods."""

    def __init__(self, state: "State") -> None:
        self.state, self.horde, self.node = state, state.horde, current().node
        self.directory, self.rows = state.horde.directory, state.horde.rows
        self.old = OldMembers(state)
        options = state.horde.options
        self.places_each = options.distribution != "hash" or options.max_children is not None
        self.inbox: list[tuple[Pid, Any]] = []
        self.is_announced = False  # True once the members know that the horde has keys
        self.placed_among: list[Pid] | None = None  # the owners for which no key is misplaced
        self.searched = 0  # the shards in which no active key is missing
        self.lost: str | None = None  # the node that was lost last
        # The map may forget that a member has joined or is leaving before its end is known here.
        self.joined: set[Pid] = set()
        self.leaving: set[Pid] = set()
        self.returning: dict[str, float] = {}  # nodes that were found gone, and until when
        self.is_stranded = False  # True while no node that ``set_members`` names is within reach

    @property
    def needs_entries(self) -> bool:
        """True if each key must have an entry."""
        return self.places_each or self.is_stranded or bool(self.old.pids)

    def may_start(self, identity: bytes) -> bool:
        """Return whether it is certain that no other node has a key, or starts it."""
        is_ready = self.directory.is_ready(identity, self.node.clock.now())
        return self.state.may == "start" and is_ready and not self.directory.hosts(identity)

    def was_replaced(self, node: str | None) -> bool:
        """Return whether a node has just returned from a split in which it lost its shards."""
        if node is None:
            return False
        is_gone = any(
            x.node == node and self.horde.liveness.was_gone(x) for x in self.directory.known
        )
        return is_gone or self.node.clock.now() < self.returning.get(node, 0.0)

    def replicated(self, keys: list[Key]) -> list[Key]:
        """Handle changes of other nodes in the map; return those that are not rows of keys."""
        children, rows = self.horde.children, self.rows
        others = rows.changed(keys)
        for key in keys:  # all cases follow a long split
            if type(key) is bytes and children.is_listed(key):
                version, entry = children.entries[key]
                self.state.keys.give_way(key, version.replica.node, entry.pid)
                rows.set_active(key, False)
            elif is_tuple(key) and key[0] == GONE:
                now = self.node.clock.now()
                self.returning = {x: until for x, until in self.returning.items() if until > now}
                self.returning[key[1].node] = now + RETURN_TIME
            elif is_tuple(key) and key[0] == ACTIVE:
                own = self.horde.keys.get(key[1])
                if own is not None and own.is_active and not children.is_listed(own.key):
                    rows.set_active(own.key, True)
        # The keys of a parcel look missing until ``settle`` has taken it.
        self.directory.ready &= ~rows.parcel_shards
        return others

    def note_use(self) -> None:
        """Tell the others that the horde has keys, unless they know."""
        if not self.is_announced:
            self.is_announced = self.horde.has_keys = True
            for pid, other in self.directory.others.items():
                if other.meeting is not None:
                    self._send(pid, InUse())

    def settle(self, gone: Gone, now: float) -> bool:
        """Follow the members and their messages; return whether more work is left."""
        state, directory, keys = self.state, self.directory, self.state.keys
        contested = len(directory.contested)
        inbox, self.inbox = [(pid, from_tuple(body, KINDS)) for pid, body in self.inbox], []
        for sender, message in inbox:
            self._handle(sender, message, now)
        directory.advance(now)  # first, for the last releases of a member that has left
        self._follow(gone)
        for sender, message in inbox:
            if isinstance(message, Claim):  # its sender may be new
                directory.receive(sender, message, now)
        directory.advance(now)
        if len(directory.contested) > contested:
            self.contest()
        takes_keys = self.horde.pid in directory.servers
        if state.may == "stop" or (not takes_keys and state.may == "start"):
            keys.pass_on_resting()
        self.rows.write(self.node.new_ref)
        must_enter = self.needs_entries and keys.enter_some()
        if state.may != "start":  # it may not know all members yet
            return must_enter
        for moved in self.rows.take(directory.ready):
            keys.receive(moved)
        self._restart_active()
        return keys.wake_some() or must_enter

    def send(self) -> None:
        """Send what is due, after the changes of the map."""
        for pid, message in self.directory.messages(self.node.clock.now()):
            self._send(pid, message)
            if self.is_announced and isinstance(message, Claim | Grant):
                self._send(pid, InUse())

    def _send(self, pid: Pid, message: NodeMessage) -> None:
        process.send(pid, (TAG, self.horde.pid, message.to_tuple()))

    def _follow(self, gone: Gone) -> None:
        horde, me = self.horde, self.horde.pid
        children, exchange = horde.children, horde.replica.exchange
        others: dict[Pid, object] = {peer.pid: peer.met_at for peer in exchange.peers.values()}
        self.joined = self.joined & self.directory.known | children.joined.keys()
        self.leaving = self.leaving & self.directory.known | children.leaving.keys()
        absent = [*self.directory.known, *exchange.away]
        if horde.options.quorum is not None:  # a node that this one has never met may run keys
            absent += [pid for pid, room in children.joined.items() if type(room) is int]
        for pid in sorted({*absent} - {me, *others}):
            has_left = pid in self.leaving and pid in exchange.ended and not exchange.awaits(pid)
            if not (gone(pid) or has_left or horde.liveness.was_gone(pid)):
                others[pid] = None
        self.old.remove_from(others)
        owners = children.able([me, *others]) or ([me, *others] if self.old.pids else [])
        self.is_stranded = not owners and me not in self.leaving
        # A node that was named late has another name in its own pids.
        servers = {one: self.node.name if one == me else one.node for one in owners}
        if not horde.liveness.has_quorum():
            servers = {}
        for pid, identities in self.directory.follow(servers, others).items():
            self._report_loss(pid, identities)

    def _report_loss(self, pid: Pid, identities: Identities) -> None:
        self.searched, self.lost = 0, pid.node
        if pid in self.leaving:
            packed = {moved.identity for moved in self.rows.waiting()} if identities else ()
            for identity in identities:
                if identity not in packed and not self.state.keys.has(identity):
                    why = f"{pid.node} ended before it had handed it over"
                    text = "has lost any unsaved state of %s, such as %s: " + why.replace("%", "%%")
                    self.state.reports.count(identity, text)
        elif self.is_announced and pid in self.joined:
            text = "%s has lost the node %s, whose keys start again; any unsaved state is lost"
            LOG.warning(text, self.state.reports.title, pid.node)

    def _restart_active(self) -> None:
        """Start the active keys of ready shards that no node has."""
        directory, keys = self.directory, self.state.keys
        new, self.searched = directory.ready & ~self.searched, directory.ready
        origin = None if self.lost is None else (self.lost, "node_lost")
        for identity in self.rows.active if new else ():
            is_new = new >> shard_of(identity) & 1
            if is_new and not (keys.has(identity) or directory.hosts(identity)):
                keys.receive(Moved(identity, None, False, origin))

    def _handle(self, sender: Pid, message: NodeMessage | None, now: float) -> None:
        match message:
            case Grant() | Release():
                self.directory.receive(sender, message, now)
            case InUse():
                self.is_announced = self.horde.has_keys = True
            case Contest(rival, identities):
                mine = [(one, self._rank(one)) for one in identities]
                self._send(rival, Copies([(identity, rank) for identity, rank in mine if rank]))
            case Copies(processes):
                for identity, rank in processes:
                    own = self._rank(identity)
                    if identity in self.horde.resting or (own is not None and own < rank):
                        self.state.keys.give_way(identity, sender.node, rank[-1])
            case _:
                pass  # a claim, or a message of a later release

    def _rank(self, identity: bytes) -> Rank | None:
        """Return the rank of this node's process of a key, if that runs and is not to stop."""
        tenure = self.horde.keys.get(identity)
        if tenure is None or tenure.is_dismissed or identity in self.state.moves.all:
            return None
        proc = None if tenure.started_as is None else self.node.procs.get(tenure.started_as)
        if proc is None or not isinstance(proc.server, KeyLoop):
            return None
        return not proc.server.is_blank, tenure.born, self.node.name, proc.pid

    def contest(self) -> None:
        """Let the hosts of each contested key find out which of them keeps it."""
        horde, directory = self.horde, self.directory
        pairs: dict[tuple[Pid, Pid], list[bytes]] = {}
        contested, directory.contested = directory.contested, {}
        members = horde.members()
        for identity in contested:
            is_here = identity in horde.keys or identity in horde.resting
            hosts = directory.hosts(identity) + [horde.pid] * is_here
            for pair in ((host, rival) for host in hosts for rival in hosts if host != rival):
                directory.contested[identity] = None
                pairs.setdefault(pair, []).append(identity)
        for (host, rival), identities in pairs.items():
            if host in members and rival in members:
                self._send(host, Contest(rival, identities))

    def misplaced(self, is_limited: bool) -> list[bytes]:
        """Return the keys that run here, and whose shards belong to other members."""
        state, others = self.state, set(self.horde.members()[1:])
        if self.placed_among is self.directory.owners:
            return []
        owner, me = self.directory.owner, self.horde.pid
        keys = [key for key in self.horde.keys if owner(key) != me]
        if not (keys or self.horde.resting):
            self.placed_among = self.directory.owners
        busy = {*state.moves.all, *state.staying}
        free = (key for key in keys if owner(key) in others and key not in busy)
        free = (key for key in free if not self.horde.keys[key].starting)  # a move may kill those
        return list(islice(free, MOVES_AT_ONCE if is_limited else None))
