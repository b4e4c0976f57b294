"""Manages the shards that a horde server owns.

It exchanges the directory's messages with the other members, takes in the keys that move to its
shards, and restarts the keys of lost nodes.

A new member claims no shards until it has the replicated map, and the others go on owning its
shards until its first claim arrives. No key runs twice meanwhile, because the directory's rules
hold even while the members disagree about the owners.
"""

from itertools import islice
from typing import Any

from otpy import process
from otpy._crdt._machines.replicated_map import Key
from otpy.horde._children._machines.supervisor import Gone
from otpy.horde._children.reports import LOG
from otpy.horde._hosting.host import KeyHost
from otpy.horde._key._machines.key_records import ACTIVE, TIMED, Moved
from otpy.horde._key.loop import loop_of
from otpy.horde._members._machines.liveness import GONE
from otpy.horde._routing._machines.directory import Claim, Grant, Identities, Release, shard_of
from otpy.horde._routing.key_values import is_identity
from otpy.terms.node_messages import NodeMessage, by_tag, from_tuple
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_shutdown
from otpy.terms.values import is_tuple

TAG = "shards"  # messages between members have the form ``(TAG, sender, body)``
MOVES_AT_ONCE = 1_000  # the most keys that an active redistribution moves in a second
# The maximum number of keys that one call of ``sweep_timer_records`` checks.
SWEPT_AT_ONCE = 200
# For this many seconds, a node counts as having just returned from a network split. That is long
# enough for the other nodes to receive the keys that the returning node stopped during the split.
RETURN_TIME = 30.0
# The higher rank wins. The fields are whether the process has a state, its start time, its node and
# its pid.
Rank = tuple[bool, float, str, Pid]


class Contest(NodeMessage, frozen=True, tag="contest"):
    """Notifies a horde server that some of its keys also run on the node of ``rival``."""

    rival: Pid
    identities: list[bytes]


class Copies(NodeMessage, frozen=True, tag="copies"):
    """Tells a rival horde server how the sender's processes rank, for keys that both run."""

    processes: list[tuple[bytes, Rank]]


class InUse(NodeMessage, frozen=True, tag="in_use"):
    """Announces that the horde has started keys, so a listing of children must ask every node."""


KINDS = by_tag((Claim, Grant, Release, Contest, Copies, InUse))


class Shards:
    """Manages a horde server's shards. Only that server's process calls the methods."""

    def __init__(self, host: KeyHost) -> None:
        self.host = host
        self.server = host.server
        self.horde = host.horde
        self.node = host.node
        self.directory = host.horde.directory
        self.records = host.horde.records
        self.inbox: list[tuple[Pid, Any]] = []
        self.is_announced = False  # True once the members know that the horde has keys
        # The shard owners when ``misplaced`` last found nothing to move.
        self.placed_among: list[Pid] | None = None
        # A bit mask of the shards in which ``_recover`` has already looked for keys to restart.
        self.recovered = 0
        self.last_lost_node: str | None = None
        # Copies of the replicated map's records, because the map may forget that a member has
        # joined or is leaving before this node learns that the member has ended.
        self.joined: set[Pid] = set()
        self.leaving: set[Pid] = set()
        self.claimants: set[Pid] = set()  # members that have claimed shards from this one
        # Members that joined without the map. They stay listed while they are out of reach, so that
        # a member gets no shards by dying.
        self.newcomers: set[Pid] = set()
        self.stopped: set[Pid] = set()  # members whose exit reason shows a graceful stop
        # Nodes that a majority has declared gone, each with the end of its ``RETURN_TIME``.
        self.returning: dict[str, float] = {}

    def may_add(self, identity: bytes) -> bool:
        """Return whether a key runs nowhere, and this node alone has the right to start it."""
        entry = self.horde.children.entry(identity)
        if entry is not None and entry.state not in ("given_up", "ended"):
            return False
        if identity in self.host.local_keys or identity in self.horde.resting:
            return False
        is_ready = self.directory.is_ready(identity, self.node.clock.now())
        return self.server.may == "start" and is_ready and not self.directory.hosts(identity)

    def replicated(self, keys: list[Key]) -> list[Key]:
        """Handle other nodes' changes to the map; return the map keys that are not records."""
        children = self.horde.children
        others = self.records.changed(keys)
        for key in keys:  # each branch handles a consequence of a long network split
            if is_tuple(key) and key[0] == ACTIVE:
                own = self.horde.keys.get(key[1])
                is_running = own is not None and own.started_as and not own.is_dismissed
                if own and is_running and key[1] not in self.records.active:
                    self.host.update_record(own)
            elif is_tuple(key) and key[0] == TIMED:
                own = self.host.local_keys.get(key[1])
                if own is not None and own.has_timer and key[1] not in self.records.timed:
                    self.horde.changed_keys.append(key[1])
            elif is_tuple(key) and key[0] == GONE:
                now = self.node.clock.now()
                self.returning = {x: until for x, until in self.returning.items() if until > now}
                self.returning[key[1].node] = now + RETURN_TIME
            elif is_identity(key) and children.is_listed(key):
                version, entry = children.entries[key]
                self.host.give_way(key, version.replica.node, entry.pid)
                self.records.clear_active(key)
        # Start no key in a shard while moving keys of that shard wait in the replicated map. Until
        # ``advance`` has collected the moving keys, they appear to exist nowhere.
        self.directory.ready &= ~self.records.parcel_shards
        return others

    def sweep_timer_records(self) -> None:
        for identity in self.records.next_timed(SWEPT_AT_ONCE):
            if identity not in self.records.active and self.may_add(identity):
                self.records.clear_timed(identity)

    def note_exit(self, pid: Pid, reason: object) -> None:
        """Remember a member's graceful stop, which a lagging replicated map may never show."""
        if is_shutdown(reason):
            self.stopped = {*self.stopped, pid} & self.directory.known

    def announce_use(self) -> None:
        if self.host.has_had_keys and not self.is_announced:
            self.is_announced = self.horde.has_keys = True
            for pid, other in self.directory.others.items():
                if other.meeting is not None:
                    self._send(pid, InUse())

    def advance(self, gone: Gone, now: float) -> bool:
        """Update the shards' owners, and start keys that have arrived; True if work remains."""
        host = self.host
        may = self.server.may
        self._update_directory(gone, now)
        has_shards = self.horde.pid in self.directory.servers
        if may == "stop" or self.horde.is_leaving or (not has_shards and may == "start"):
            host.pass_on_resting()
        self.records.write(self.node.new_ref)
        must_enter = self.horde.needs_entries and host.enter_some()
        if may != "start":  # take no keys, because this node may not know all members yet
            return must_enter
        for moved in self.records.take(self.directory.ready):
            if self._is_foreign(moved.origin[0] if moved.origin else moved.held_by):
                if moved.data is not None:
                    self.server.reports.lost(
                        moved.identity, "it comes from a node that uses another database"
                    )
            # Drop a state from the minority side of a network split, because the majority may have
            # changed the key since. A state that has yet to be saved is safe to keep, because the
            # store refuses the save if the state is out of date.
            elif not moved.is_unsaved and self._was_replaced(moved.held_by):
                host.drop(moved)
            else:
                host.receive(moved)
        self._recover()
        return host.wake_some() or must_enter

    def _update_directory(self, gone: Gone, now: float) -> None:
        directory = self.directory
        contested = len(directory.contested)
        inbox = [(pid, from_tuple(body, KINDS)) for pid, body in self.inbox]
        self.inbox.clear()
        for sender, message in inbox:
            self._handle(sender, message, now)
        # Apply a departed member's last ``Release`` messages before ``_follow`` forgets that
        # member.
        directory.advance(now)
        self._follow(gone)
        self.claimants &= directory.known
        for sender, message in inbox:
            # Claims are handled after ``_follow``, because the directory may not have known the
            # sender before.
            if isinstance(message, Claim):
                directory.receive(sender, message, now)
        directory.advance(now)
        if len(directory.contested) > contested:
            self.contest()

    def _handle(self, sender: Pid, message: NodeMessage | None, now: float) -> None:
        match message:
            case Claim():
                self.claimants.add(sender)  # the caller passes the claim to the directory
            case Grant() | Release():
                self.directory.receive(sender, message, now)
            case InUse():
                self.is_announced = self.horde.has_keys = True
            case Contest(rival, identities):
                ranks = [(one, rank) for one in identities if (rank := self._rank(one))]
                self._send(rival, Copies(ranks))
            case Copies(processes):
                for identity, theirs in processes:
                    own = self._rank(identity)
                    if identity in self.horde.resting or (own is not None and own < theirs):
                        self.host.give_way(identity, sender.node, theirs[-1])
            case _:
                pass  # messages of a newer otpy are ignored

    def send(self) -> None:
        """Send the directory's pending messages. The map's changes must have been sent first."""
        self.announce_use()
        for pid, message in self.directory.messages(self.node.clock.now()):
            self._send(pid, message)
            if self.is_announced and isinstance(message, Claim | Grant):
                self._send(pid, InUse())

    def _send(self, pid: Pid, message: NodeMessage) -> None:
        process.send(pid, (TAG, self.horde.pid, message.to_tuple()))

    def _follow(self, gone: Gone) -> None:
        horde = self.horde
        me = horde.pid
        children = horde.children
        exchange = horde.replica.exchange
        others: dict[Pid, object] = {peer.pid: peer.met_at for peer in exchange.peers.values()}
        self.joined = self.joined & self.directory.known | children.joined.keys()
        self.leaving = self.leaving & self.directory.known | children.leaving.keys()
        absent = [*self.directory.known, *exchange.away]
        # With a quorum, also count the members that this node knows only from the replicated map,
        # because those members may be running keys too.
        if horde.options.quorum is not None:
            absent += [pid for pid, room in children.joined.items() if type(room) is int]
        for pid in sorted({*absent} - {me, *others}):
            has_left = pid in self.leaving and pid in exchange.ended and not exchange.awaits(pid)
            if not (gone(pid) or has_left or horde.liveness.was_gone(pid)):
                others[pid] = None
        owners = children.able([me, *others])
        horde.is_stranded = not owners and me not in self.leaving
        unreachable = {pid for pid, meeting in others.items() if meeting is None}
        self.newcomers = self.newcomers & unreachable | exchange.newcomers()
        if exchange.is_catching_up:
            # Newcomers may have claimed shards from each other before they met the older members.
            catching_up = {me, *self.newcomers}
        else:
            catching_up = self.newcomers - self.claimants
        # If only newcomers are left, requests have to wait for them anyway.
        owners = [one for one in owners if one not in catching_up] or owners
        # Use this node's current name, because a node that was named after its start still has the
        # old name in its own pids.
        servers = {one: self.node.name if one == me else one.node for one in owners}
        if not horde.liveness.has_quorum():
            servers = {}
        for pid, identities in self.directory.follow(servers, others).items():
            self.recovered = 0
            self.last_lost_node = pid.node
            self._report_loss(pid, identities)

    def _report_loss(self, pid: Pid, identities: Identities) -> None:
        reports = self.server.reports
        if pid in self.leaving or pid in self.stopped:
            packed = {moved.identity for moved in self.records.waiting()} if identities else ()
            why = f"{pid.node} ended before handing the state over".replace("%", "%%")
            for identity in identities:
                if identity not in packed and not self.host.has(identity):
                    reports.count(identity, f"has lost any unsaved state of %s, such as %s: {why}")
        elif self.is_announced and pid in self.joined:
            text = (
                "%s has lost the node %s, whose servers start again on the remaining nodes; any "
                "unsaved state is lost"
            )
            LOG.warning(text, reports.title, pid.node)

    def _is_foreign(self, node: str | None) -> bool:
        candidate = None if node is None else self.horde.replica.admission.candidates.get(node)
        return candidate is not None and candidate.status == "foreign"

    def _was_replaced(self, node: str | None) -> bool:
        """Return whether a majority has declared ``node`` gone, either now or very recently."""
        if node is None:
            return False
        was_gone = self.horde.liveness.was_gone
        is_gone = any(one.node == node and was_gone(one) for one in self.directory.known)
        return is_gone or self.node.clock.now() < self.returning.get(node, 0.0)

    def _recover(self) -> None:
        """Restart the keys that should be running but are on no node, in newly acquired shards."""
        directory = self.directory
        new_shards = directory.ready & ~self.recovered
        self.recovered = directory.ready
        origin = None if self.last_lost_node is None else (self.last_lost_node, "node_lost")
        for identity in list(self.records.active) if new_shards else ():
            is_new = new_shards >> shard_of(identity) & 1
            if not is_new or self.host.has(identity) or directory.hosts(identity):
                continue
            versions = self.records.map.versions((ACTIVE, identity))
            if any(self.horde.replica.admission.status(x.replica) == "foreign" for x in versions):
                self.records.clear_active(identity)
            else:
                self.host.receive(Moved(identity, None, False, origin))

    def misplaced(self, is_limited: bool) -> list[bytes]:
        if self.placed_among is self.directory.owners:
            return []
        others = set(self.horde.members()[1:])
        owner = self.directory.owner
        keys = [key for key in self.horde.keys if owner(key) != self.horde.pid]
        if not (keys or self.horde.resting):
            self.placed_among = self.directory.owners
        busy = {*self.server.moves.all, *self.server.stays_until}
        free = (key for key in keys if owner(key) in others and key not in busy)
        # Skip the keys that are still starting, because a move may kill a process during ``init``.
        free = (key for key in free if not self.horde.keys[key].starting)
        return list(islice(free, MOVES_AT_ONCE if is_limited else None))

    # Keys that run on two nodes after a long network split.
    #
    # The owner of the key's shard tells each of those nodes about the others, and they compare
    # their processes. A process with an entry in the replicated map wins. Next comes a process that
    # has had a request or has inherited a state. In a tie, the process that started later wins.

    def contest(self) -> None:
        horde = self.horde
        directory = self.directory
        pairs: dict[tuple[Pid, Pid], list[bytes]] = {}
        contested, directory.contested = directory.contested, {}
        for identity in contested:
            servers = directory.hosts(identity)
            if identity in horde.keys or identity in horde.resting:
                servers.append(horde.pid)
            for pair in ((one, rival) for one in servers for rival in servers if one != rival):
                directory.contested[identity] = None
                pairs.setdefault(pair, []).append(identity)
        members = horde.members()
        for (one, rival), identities in pairs.items():
            if one in members and rival in members:
                self._send(one, Contest(rival, identities))

    def _rank(self, identity: bytes) -> Rank | None:
        """Return the rank of a key's local process, or None if it is absent or about to stop."""
        local = self.host.keys.get(identity)
        if local is None or local.is_dismissed or identity in self.server.moves.all:
            return None
        loop = loop_of(self.node, local.started_as)
        if loop is None:
            return None
        return (not loop.is_blank, local.born, self.node.name, loop.proc.pid)
