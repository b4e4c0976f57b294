"""The exchange of a replicated map between the processes that keep its replicas.

A replica sends its own events to every peer at once, and never the events of others. Because a
session of two nodes loses nothing while it lasts, that is enough in quiet times. The rest is
repaired by vectors: when two replicas meet, and at intervals while there was a change, each sends
the other its vector, and the one that has seen more answers with the difference. Only one such
answer is on its way to a peer at a time.

| event                            | effect                                             |
|----------------------------------|----------------------------------------------------|
| node up                          | the server sends ``greeting`` to the replica there |
| a vector of an unknown replica   | watch it, send it our vector and what it lacks     |
| a vector that lacks old events   | send them                                          |
| an answer to our vector          | apply it, and send our new vector                  |
| events that ask for an answer    | the same, and again if they had to wait for others |
| events that wait for a second    | send our vector to all peers                       |
| own events                       | send them to all peers                             |
| peer lost                        | remember what it has seen: deletes are kept for it |
| peer ended, or a newer one there | drop its number when no member needs it            |
| a peer's OS process has exited   | the same, and pass its last events on at once      |
| peer lost for ``ABSENCE_TIMEOUT`` | drop it too; if it returns, it gets the whole map |
"""

from dataclasses import dataclass, field

from otpy._crdt._machines.messages import Message, Received, Seen, packed
from otpy._crdt._machines.replicated_map import Changes, Key, ReplicatedMap, Vector
from otpy.terms.node_messages import Unwatch, Watch
from otpy.terms.pid import Creation, Pid

ANSWER_TIMEOUT = 5.0  # seconds after which an answer counts as lost
# An answer gets this many more seconds for each of its keys. A slow peer would otherwise be sent a
# large map again while it is still reading the first copy.
TIMEOUT_PER_KEY = 0.0002
# Above this many keys, only one replica sends them to a new one. A vector tells only the number of
# events, so a replica with more events than this is assumed to have a large map.
MANY_KEYS = 1000
REQUEST_INTERVAL = 1.0  # seconds between two requests for the same changes
VECTOR_INTERVAL = 10.0  # seconds between vectors to a peer while nothing changes
ABSENCE_TIMEOUT = 600.0  # seconds for which deletes are kept for a member that is out of reach
WRITTEN_OFF_TIME = 24 * 3600.0  # seconds for which the time of such a member's loss is remembered
LAST_CHANGES_TIMEOUT = 10.0  # seconds after the end of a replica for its last changes to arrive


@dataclass(slots=True)
class Send:
    pid: Pid
    message: Message


@dataclass(slots=True)
class SendChanges:
    """Send ``packed(me, changes, True)`` to a replica. Packing a large map takes a while."""

    pid: Pid
    changes: Changes


Effect = Send | SendChanges | Watch | Unwatch
Effects = list[Effect]


@dataclass(slots=True)
class Peer:
    """``seen`` is all that the peer has ever said it has seen, and ``latest`` its last vector."""

    pid: Pid
    seen: Vector = field(default_factory=dict[Pid, int])
    latest: Vector = field(default_factory=dict[Pid, int])
    sent_vector: Vector | None = None  # the latest vector that it was sent
    sent_at: float = 0.0
    new: bool = True  # until its first vector has been handled
    answer: Vector = field(default_factory=dict[Pid, int])  # the vector of the latest answer
    answer_due: float = 0.0  # until then the answer may be on its way
    answered_by: Pid | None = None  # the replica that is to send that answer
    met_at: float = 0.0
    first: Vector | None = None  # its first vector in this session
    synced: bool = False  # True once this replica has seen all of ``first``
    needs_whole: bool = False  # True if deletes may have been forgotten that it has not seen

    def note_answer(self, changes: Changes, sender: Pid, now: float) -> None:
        self.new = False
        self.answered_by = sender
        self.answer = changes.vector
        self.answer_due = now + ANSWER_TIMEOUT + len(changes.entries) * TIMEOUT_PER_KEY


class Exchange:
    def __init__(self, me: Pid) -> None:
        self.me = me
        self.map = ReplicatedMap(me)
        self.peers: dict[str, Peer] = {}
        self.away: dict[Pid, tuple[Vector, float]] = {}  # what lost peers had seen, and since when
        self.ended: dict[Pid, float] = {}
        self.unmet: dict[Pid, float] = {}  # other absent replicas, and since when
        self.unanswered: dict[str, float] = {}  # nodes that were greeted, and when
        self.asked: dict[Pid, int] = {}  # peers that wait for an answer about their event
        self.sent = 0  # the latest own event that the peers were sent
        self.recent: Vector = {}  # the vector at the last tick
        self.settled: Vector = {}  # and at the tick before: peers that lack this need an answer
        self.early_at = 0.0  # when no changes waited last
        # True from meeting a peer with a long history, if this replica has hardly any, until this
        # replica has received that history.
        self.is_catching_up = False

    def greeting(self) -> Seen:
        """Return the message that makes this replica known to another one."""
        return Seen(self.me, list(self.map.vector), list(self.map.vector.values()))

    def lost(self, pid: Pid, ended: bool, now: float) -> Effects:
        peer = self.peers.get(pid.node)
        if peer is None or peer.pid != pid:
            return []
        del self.peers[pid.node]
        if ended:
            self.ended[pid] = now
        else:
            self.away[pid] = (peer.seen, now)
        self.is_catching_up = self.is_catching_up and self.is_behind()
        effects: Effects = []
        for other in self.peers.values():
            if other.answered_by == pid and not _covers(other.seen, other.answer):
                other.new = True
                other.answer_due = now
                effects += self._answer(other, now)
        return effects

    def exited(self, creation: Creation, now: float) -> Effects:
        """Mark the replicas of a node that has exited as ended, rather than merely unreachable."""
        peer = self.peers.get(creation.node)
        effects: Effects = []
        if peer is not None and peer.pid.creation == creation:
            effects = self.lost(peer.pid, False, now)  # its ``Down`` message has not arrived yet
        may_run = {*self.away, *self.map.vector} - self.ended.keys()
        ended = sorted(one for one in may_run if one.creation == creation)
        if not ended:
            return effects
        for pid in ended:
            _, lost_at = self.away.pop(pid, (None, now))
            self.ended[pid] = lost_at
            # The replica's last events may have reached only some peers. Count them as old events,
            # so that ``_answer`` sends them to the other peers now.
            self.settled[pid] = self.recent[pid] = self.map.seen(pid)
        for one in self.peers.values():
            effects += self._answer(one, now)
        return effects

    def flush(self, ask: bool = False) -> Effects:
        """With ``ask``, the peers answer at once with what they have seen then."""
        changes = self.map.own_changes(self.sent)
        if changes is None:
            return []
        self.sent = self.map.vector[self.me]
        message = packed(self.me, changes, ask)
        return [Send(peer.pid, message) for peer in self.peers.values()]

    def message(
        self, heard: Received, now: float, connected: bool = True
    ) -> tuple[list[Key], Effects]:
        """Handle a message, as returned by ``read``; also return the keys that may have changed.

        ``connected`` is False if the session in which the message arrived is over. Its changes are
        as good as any, and may be the last that their author could send.
        """
        if not self.map.early:
            self.early_at = now  # the last tick may be long ago, if this node was suspended
        effects = self._meet(heard.pid, now) if connected else []
        peer = self.peers.get(heard.pid.node)
        if peer is None or peer.pid != heard.pid:
            late = None if heard.changes is None else self.map.receive(heard.changes)
            return late or [], effects
        for one, (seen, _) in self.away.items():
            if heard.vector.get(one, 0) > self.map.seen(one):
                self.away[one] = (seen, now)  # it has written since, so it was only out of reach
        for one in self.unmet.keys() & heard.vector.keys():
            if heard.vector[one] > self.map.seen(one):
                self.unmet[one] = now
        peer.latest = heard.vector
        if peer.first is None:
            peer.first = heard.vector
            lacking = {one: max(0, last - self.map.seen(one)) for one, last in peer.first.items()}
            self.is_catching_up |= _has_many(lacking) and not _has_many(self.map.vector)
        for replica, number in peer.latest.items():
            peer.seen[replica] = max(number, peer.seen.get(replica, 0))
        changed = [] if heard.changes is None else self.map.receive(heard.changes) or []
        for other in self.peers.values():
            other.synced = other.synced or (other.first is not None and self._has_seen(other.first))
        self.is_catching_up = self.is_catching_up and self.is_behind()
        if heard.changes is None:
            return [], effects + self._answer(peer, now)
        if heard.answer:
            effects += self._send_vector(peer, now)
            if self.map.seen(peer.pid) < heard.vector.get(peer.pid, 0):
                self.asked[peer.pid] = heard.vector[peer.pid]  # its changes wait for others
        for pid, number in list(self.asked.items()):
            if self.map.seen(pid) >= number:
                del self.asked[pid]
                there = self.peers.get(pid.node)
                if there is not None and there.pid == pid:
                    effects += self._send_vector(there, now)
        return changed, effects

    def _meet(self, pid: Pid, now: float) -> Effects:
        known = self.peers.get(pid.node)
        if known is not None:
            if pid <= known.pid:
                return []
            self.ended[known.pid] = now
        written_off = self.is_written_off(pid, now) or pid in self.map.dropped
        self.map.restore(pid)
        self.unmet.pop(pid, None)
        seen = self.away.pop(pid, ({}, 0.0))[0]
        for one in [one for one in self.away if one.node == pid.node]:
            del self.away[one]  # an earlier incarnation
            self.ended[one] = now
        peer = self.peers[pid.node] = Peer(pid, seen, met_at=now, needs_whole=written_off)
        self.unanswered.pop(pid.node, None)
        before: Effects = [] if known is None else [Unwatch(known.pid)]
        return [*before, Watch(pid), *self._send_vector(peer, now)]

    def _send_vector(self, peer: Peer, now: float) -> Effects:
        peer.sent_vector, peer.sent_at = dict(self.map.vector), now
        return [Send(peer.pid, self.greeting())]

    def _answer(self, peer: Peer, now: float) -> Effects:
        """Send a peer what it lacks, unless that is on its way; ask it for what is lacking here."""
        vector = self.map.vector
        effects: Effects = []
        lacking = not self._has_seen(peer.seen)
        if lacking and (peer.sent_vector != vector or now - peer.sent_at > REQUEST_INTERVAL):
            effects += self._send_vector(peer, now)
        if peer.needs_whole:
            peer.needs_whole = False
            whole = self.map.whole()
            peer.note_answer(whole, self.me, now)
            return [*effects, SendChanges(peer.pid, whole)]
        on_its_way = now < peer.answer_due and not _covers(peer.seen, peer.answer)
        old = vector if peer.new else self.settled  # newer events have only just been sent
        if on_its_way or _covers(peer.seen, old):
            peer.new = False
            return effects
        changes = self.map.changes_since(peer.seen)
        if changes is None:
            return effects
        sender = self.me
        if peer.new and len(changes.entries) > MANY_KEYS:
            # Leave a large answer to the oldest replica that is not waiting for the map itself.
            able = (x.pid for x in self.peers.values() if x is not peer and _has_many(x.seen))
            sender = min([self.me, *able])
        peer.note_answer(changes, sender, now)
        if sender != self.me:
            return effects  # later vectors show whether anything is left to send
        return [*effects, SendChanges(peer.pid, changes)]

    def is_first(self) -> bool:
        """Return whether this replica started before all others within reach: one works for all."""
        return all(self.me < peer.pid for peer in self.peers.values())

    def seen_by_one(self, number: int) -> bool:
        """Return whether a peer has seen an own event, or there is no peer."""
        if not self.peers:
            return True
        return any(peer.seen.get(self.me, 0) >= number for peer in self.peers.values())

    def expect(self, node: str, now: float) -> None:
        """Note that a node was greeted, whose replica will answer if there is one."""
        if node not in self.peers:
            self.unanswered.setdefault(node, now)

    def nobody_on(self, node: str) -> None:
        self.unanswered.pop(node, None)

    def is_synced(self) -> bool:
        """Return whether this replica has what the others within reach had when it met them.

        A node that does not answer is waited for only for ``ANSWER_TIMEOUT``. A peer that has
        answered, and has a large map to send, is waited for as long as it is within reach.
        """
        return not self.unanswered and all(peer.synced for peer in list(self.peers.values()))

    def is_behind(self) -> bool:
        return not all(self._has_seen(peer.latest) for peer in self.peers.values())

    def newcomers(self) -> set[Pid]:
        """Return the peers that had hardly any history when they met this replica.

        Return none while the history is so short that they can catch up at once.
        """
        if not (self.is_catching_up or _has_many(self.map.vector)):
            return set()
        return {peer.pid for peer in self.peers.values() if not _has_many(peer.first or {})}

    def awaits(self, replica: Pid) -> bool:
        """Return whether events of a replica are known to exist that are not applied here yet."""
        vectors = [peer.latest for peer in self.peers.values()]
        vectors += [changes.vector for changes in self.map.early]
        return any(vector.get(replica, 0) > self.map.seen(replica) for vector in vectors)

    def _has_seen(self, vector: Vector) -> bool:
        return all(self.map.seen(one) >= number for one, number in vector.items())

    def absent_since(self, replica: Pid, now: float) -> float | None:
        """Return since when a replica has been out of reach and silent; None if it is here.

        For a replica that this one has never met, the time begins with the first question.
        """
        if self._present(replica.node) == replica:
            return None
        away = self.away.get(replica)
        return self.unmet.setdefault(replica, now) if away is None else away[1]

    def lost_at(self, node: str) -> float | None:
        """Return when the replica of a node was last lost; None if the node has a replica again."""
        if node in self.peers:
            return None
        times = [since for pid, (_, since) in self.away.items() if pid.node == node]
        times += [since for pid, since in self.ended.items() if pid.node == node]
        return max(times, default=None)

    def is_written_off(self, replica: Pid, now: float) -> bool:
        """Return whether a replica has been absent for so long that nobody waits for it."""
        since = self.absent_since(replica, now)
        return since is not None and now - since >= ABSENCE_TIMEOUT

    def ended_at(self, replica: Pid, now: float) -> float | None:
        """Return when a replica was found to have ended, or None if it may still run."""
        there = self._present(replica.node)
        if there == replica:
            return None
        if there is not None and replica < there:
            return self.ended.setdefault(replica, now)
        return self.ended.get(replica)

    def _present(self, node: str) -> Pid | None:
        """Return the replica that runs on a node within reach."""
        if node == self.me.node:
            return self.me
        peer = self.peers.get(node)
        return None if peer is None else peer.pid

    def tick(self, now: float) -> Effects:
        """Exchange vectors and forget what nobody needs. Called about once per second."""
        vector = self.map.vector
        effects: Effects = []
        # Changes that wait for so long may depend on others that were lost. Busy peers rarely send
        # their vectors, so this replica has to ask.
        is_stuck = bool(self.map.early) and now - self.early_at > REQUEST_INTERVAL
        for peer in self.peers.values():
            has_settled = peer.sent_vector != vector and self.recent == vector
            if is_stuck or has_settled or now - peer.sent_at > VECTOR_INTERVAL:
                effects += self._send_vector(peer, now)
        self.settled, self.recent = self.recent, dict(vector)
        self._stop_waiting(now)
        self._forget(now)
        if not self.map.early:
            self.early_at = now
            self.asked.clear()
        elif now - self.early_at > LAST_CHANGES_TIMEOUT:
            self.map.early.clear()  # an ended replica has sent them, and nobody has what they need
        return [*effects, *self.flush()]

    def _forget(self, now: float) -> None:
        if any(self.map.deletes.values()):
            members = [self.map.vector, *(peer.seen for peer in self.peers.values())]
            members += [seen for seen, _ in self.away.values()]
            stable = {one: min(seen.get(one, 0) for seen in members) for one in self.map.vector}
            self.map.forget(stable)
        peers = self.peers.values()
        everyone = [peer.latest for peer in peers]
        # An answer on its way brings a peer versions that it does not have yet.
        everyone += [
            peer.answer
            for peer in peers
            if now < peer.answer_due + LAST_CHANGES_TIMEOUT and not _covers(peer.seen, peer.answer)
        ]
        everyone += [seen for seen, _ in self.away.values()]
        for replica in list(self.map.vector):
            if self._has_ended(replica, now):
                self.map.adopt_deletes(replica)
                self.map.drop(replica, everyone)
        for replica in [one for one in self.ended if one not in self.map.vector]:
            if now - self.ended[replica] > ABSENCE_TIMEOUT:
                del self.ended[replica]

    def _has_ended(self, replica: Pid, now: float) -> bool:
        since = self.ended_at(replica, now)
        if since is None:
            return self.is_written_off(replica, now)
        return now - since > LAST_CHANGES_TIMEOUT

    def _stop_waiting(self, now: float) -> None:
        """Stop waiting for the replicas that are silent for too long; names may never return."""
        for node, since in list(self.unanswered.items()):
            if now - since >= ANSWER_TIMEOUT:
                del self.unanswered[node]
        for pid, (_, since) in list(self.away.items()):
            if now - since >= ABSENCE_TIMEOUT:
                del self.away[pid]
                self.unmet[pid] = since
        for pid, since in list(self.unmet.items()):
            if pid not in self.map.vector and now - since > WRITTEN_OFF_TIME:
                del self.unmet[pid]
        if all(peer.synced for peer in self.peers.values()):
            self.is_catching_up = False  # busy peers may always be a little ahead
        for peer in self.peers.values():
            if now - peer.met_at >= ANSWER_TIMEOUT and not self.is_catching_up:
                peer.synced = True
            for one in [one for one in peer.seen if one not in peer.latest]:
                if not self.map.seen(one):
                    del peer.seen[one]


def _has_many(events: Vector) -> bool:
    return sum(events.values()) > MANY_KEYS


def _covers(seen: Vector, wanted: Vector) -> bool:
    return all(seen.get(one, 0) >= number for one, number in wanted.items())
