"""Replication of the log (Raft, sections 5.3 and 5.4.2).

- A follower accepts entries only after one that it shares with the leader. Else it refuses, and
  names the last place where the logs may agree. That skips whole terms.
- It removes entries only if they contradict those of the leader, so a late message does no harm.
- It acknowledges what its disk has. The leader counts itself by the same rule.
- An entry is committed when a majority has it and it is of the leader's own term.
- Long messages never delay the signs of life. While a member has not acknowledged one, it also gets
  heartbeats that follow no entry (``before`` is 0), which may overtake it. A probe is never long,
  because it is repeated.
- A member that refuses what it has acknowledged has lost data, for example by a restored backup.
  The leader reports that, and sends the entries again.
"""

from otpy.ra._machines.messages import Append, Appended, Refused, pack, read_entries, weight_of
from otpy.ra._machines.state import Forgot, Progress, SendSnapshot, State
from otpy.terms._doubling import Doubling

IN_FLIGHT = 4096  # entries that a member is sent before it acknowledges the first
MESSAGE_BYTES = 1 << 20  # bytes of entries in one message, if there are several
BULK_BYTES = 32 << 10  # bytes from which on a message is long
BULK_IN_FLIGHT = 4 << 20  # bytes of long messages that a member is sent before it acknowledges one
LAST_PAUSE = 60.0  # seconds between two tries to send a snapshot, at most


class Replication(State):
    __slots__ = ()

    # Leaders.

    def beat(self) -> None:
        """Send heartbeats at once; they also repeat what may have been lost.

        The next ones are due when the clock shows a multiple of their interval, as for all other
        leaders of the node. So it wakes once for all of them.
        """
        interval = self.timings.heartbeat
        self.beat_at = (self.now // interval + 1) * interval
        if self.beat_at <= self.now:  # rounding, if the clock shows a multiple right now
            self.beat_at += interval
        log = self.log
        for name, peer in self.peers.items():
            if peer.bulk:
                self._append(name, 0, 0)
            if self.now - peer.heard > self.timings.election and peer.mode != "snapshot":
                # Until it answers it gets no entries, so it costs a bounded amount of memory.
                peer.mode, peer.next, peer.asked = "probe", peer.match + 1, True
            elif peer.mode == "probe":
                peer.asked = False
                if log.base < peer.next <= log.last:
                    continue  # ``replicate`` sends it entries
            before = 0 if peer.mode == "snapshot" or peer.next <= log.base else peer.next - 1
            self._append(name, before, 0)

    def begin_round(self) -> int:
        """Send heartbeats whose answers can be told from all earlier ones; return their round."""
        self.round += 1
        self.beat()
        return self.round

    def replicate(self) -> None:
        """Send each member the entries that it lacks, as far as its mode allows."""
        log = self.log
        for name, peer in self.peers.items():
            if peer.next > log.last and peer.mode == "replicate":
                continue  # it has been sent everything, as after most events
            if peer.mode == "snapshot" and self.now >= peer.retry:
                peer.mode, peer.next = "probe", min(peer.next, log.last + 1)
            if peer.mode != "snapshot" and peer.next <= log.base:
                self._send_snapshot(name, peer)
            elif peer.mode == "probe" and not peer.asked:
                peer.asked = True
                if peer.next <= log.last:
                    self._append(name, peer.next - 1, self.timings.message_entries)
            elif peer.mode == "replicate":
                while peer.next <= log.last and peer.next - peer.match <= IN_FLIGHT:
                    if peer.bulk and sum(size for _, size in peer.bulk) >= BULK_IN_FLIGHT:
                        break
                    peer.next += self._append(name, peer.next - 1, self.timings.message_entries)

    def _send_snapshot(self, name: str, peer: Progress) -> None:
        peer.mode = "snapshot"
        peer.pause = Doubling(self.timings.snapshot, LAST_PAUSE).after(peer.pause)
        peer.retry = self.now + peer.pause
        self.effects.append(SendSnapshot(name, self.term))

    def _append(self, name: str, before: int, most: int) -> int:
        """Send up to so many entries after ``before``; return how many."""
        log = self.log
        entries = log.between(before + 1, min(log.last, before + most)) if most else []
        weight = weight_of(entries)
        if weight >= BULK_BYTES and self.peers[name].mode == "probe":
            entries = []
        elif weight > MESSAGE_BYTES:
            weight = count = 0
            while count < len(entries) and weight <= MESSAGE_BYTES:
                weight += len(entries[count][2])
                count += 1
            entries = entries[:count]
        before_term = 0 if before == 0 else log.term(before)
        assert before_term is not None
        data = pack(entries) if entries else b""
        if len(data) >= BULK_BYTES:
            self.peers[name].bulk += ((before + len(entries), len(data)),)
        message = Append(self.term, self.me, before, before_term, data, self.commit, self.round)
        self.send(name, message)
        return len(entries)

    def advance(self) -> None:
        """Commit what a majority of the voters has on disk (section 5.4.2)."""
        if self.role != "leader" or self.commit == self.log.last:
            return
        members = self.members
        have = [self.disk_has(name) for name in members.voters]
        have.sort(reverse=True)
        index = have[members.majority - 1]
        if index > self.commit and self.log.term(index) == self.term:
            self.commit = index

    def disk_has(self, name: str) -> int:
        """Return the last entry that a member is known to have on its disk."""
        return self.stored if name == self.me else self.peers[name].match

    def on_appended(self, message: Appended) -> None:
        peer = self._on_answer(message)
        if peer is None:
            return
        gained = message.index > peer.match
        if gained:
            peer.match = message.index
            if peer.bulk:
                peer.bulk = tuple(one for one in peer.bulk if one[0] > peer.match)
        peer.next = max(peer.next, peer.match + 1)
        if peer.mode == "probe" and message.index >= peer.next - 1:
            peer.mode, peer.bulk = "replicate", ()
        elif peer.mode == "snapshot" and (gained or peer.match >= self.log.base):
            # If the log has been cut again meanwhile, ``replicate`` sends the next snapshot.
            peer.mode, peer.next, peer.pause, peer.bulk = "replicate", peer.match + 1, 0.0, ()

    def on_refused(self, message: Refused) -> None:
        """Go back to where the logs may agree."""
        peer = self._on_answer(message)
        if peer is None or peer.mode == "snapshot":
            return
        if message.before <= peer.match:
            if not self._has_forgotten(peer, message):
                return
            self.effects.append(Forgot(message.sender, peer.match))
            peer.match = 0
        elif peer.mode == "probe" and message.before != peer.next - 1:
            return  # the answer to an earlier message
        log, place = self.log, min(message.index, message.before - 1)
        if place > log.base:
            place = log.latest(place, message.index_term)
        if place == log.base and log.base_term > message.index_term:
            place -= 1  # where the logs agree is gone, so a snapshot is needed
        peer.next = max(peer.match, place) + 1
        peer.mode, peer.asked = "probe", False

    def _has_forgotten(self, peer: Progress, message: Refused) -> bool:
        """Return whether a member has refused an entry after it had acknowledged the entry.

        The refusal may just be late, so only one in a new round counts.
        """
        doubt = peer.doubt
        if doubt is not None and message.round < doubt[0]:
            return False
        if doubt is not None and message.before <= doubt[1]:
            peer.doubt = None
            return True
        peer.doubt = (self.begin_round(), peer.match)
        return False

    def _on_answer(self, message: Appended | Refused) -> Progress | None:
        if message.term > self.term:
            if self.role != "leader" or message.sender in self.peers:
                self.follow(message.term)
            return None
        if self.role != "leader" or message.term < self.term:
            return None
        peer = self.peers.get(message.sender)
        if peer is not None:
            peer.heard = self.now
            peer.round = max(peer.round, message.round)
        return peer

    # Followers.

    def on_append(self, message: Append) -> None:
        if message.term < self.term:
            self.send(message.sender, Refused(self.term, self.me, message.before, 0, 0, 0))
            return
        assert self.role != "leader" or message.term > self.term, "two leaders in one term"
        self.follow(message.term, message.sender)
        log, before = self.log, message.before
        try:
            entries = read_entries(message.entries) if message.entries else []
        except ValueError:
            return
        shared = before + len(entries)
        if before < log.base:  # everything up to there is committed, so it is the same
            entries = entries[log.base - before :]
            before = log.base
        elif log.term(before) != message.before_term:
            index = log.latest(min(before - 1, log.last), message.before_term)
            term = log.term(index) or 0
            refused = Refused(message.term, self.me, before, index, term, message.round)
            self.send(message.sender, refused)
            return
        self.accept(before, entries)
        self.commit = max(self.commit, min(message.commit, self.proven(shared)))
        if not entries:
            self.keep_commit()
        self.acknowledge(message, shared)

    def accept(self, before: int, entries: list[tuple[int, int, bytes]]) -> None:
        """Add entries from the first on that the log does not have."""
        log = self.log
        for at, entry in enumerate(entries):
            index = before + 1 + at
            if index > log.last:
                self.append(entries[at:])
                return
            if log.term(index) != entry[0]:
                self.overwrite(index, entries[at:])
                return

    def proven(self, shared: int) -> int:
        """Return up to where a message allows to commit: what it proves to be the leader's."""
        return shared

    def acknowledge(self, message: Append, shared: int) -> None:
        """Report to the leader what the disk has, and promise the rest."""
        if shared > self.stored:
            self.promise(message.sender, Appended(message.term, self.me, shared, message.round))
            if message.entries:
                return
        index = min(shared, self.stored)
        self.send(message.sender, Appended(message.term, self.me, index, message.round))
