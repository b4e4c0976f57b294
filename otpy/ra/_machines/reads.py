"""Consistent reads without a write to the log (thesis, section 6.4).

A read notes the commit index. It may be answered when a majority has confirmed, in a *round* that
began after the read, that the leader still leads, and when the noted index is applied. A new leader
notes its first own entry, because it does not know before that what is committed, and confirms no
read until that entry is committed. Reads that come while a round is under way share the next one.
"""

from typing import Any

from otpy.ra._machines.replication import Replication
from otpy.ra._machines.state import Read, ReadsLost


class Reads(Replication):
    __slots__ = ()

    def ask_to_read(self, keys: list[Any]) -> None:
        """Confirm reads, or give them back at once if the member does not lead."""
        if self.role != "leader":
            self.effects.append(ReadsLost(keys))
            return
        self.reads.append((self.round + 1, self.index_to_read(), keys))

    def index_to_read(self) -> int:
        """Return the index that must be applied before a read of now is answered."""
        return max(self.commit, self.first)

    def confirmed(self) -> int:
        members = self.members
        rounds = [
            self.round if name == self.me else self.peers[name].round for name in members.voters
        ]
        rounds.sort(reverse=True)
        return rounds[members.majority - 1]

    def settle_reads(self) -> None:
        """Hand over the reads that are confirmed, and begin the next round."""
        if self.role != "leader":
            self.effects.append(ReadsLost([key for _, _, keys in self.reads for key in keys]))
            self.reads.clear()
            return
        sure = self.confirmed()
        if sure >= self.round and self.reads[-1][0] > self.round:
            self.begin_round()
            sure = self.confirmed()
        ready = [one for one in self.reads if one[0] <= sure]
        if ready and self.commit >= self.first:
            self.reads = [one for one in self.reads if one[0] > sure]
            self.effects += [Read(keys, index) for _, index, keys in ready]
