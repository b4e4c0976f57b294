"""Handing leadership over (thesis, section 3.10).

The leader takes no new commands, brings its successor up to date, and asks it to stand at once. If
nobody has taken over after one election timeout, it leads on. A leader whose own disk hangs does
the same by itself.

The successor learns first what is committed. So it applies that as a follower, and does not carry
out again the effects that the leader has carried out.
"""

from typing import Any

from otpy.ra._machines.messages import TakeOver
from otpy.ra._machines.replication import Replication
from otpy.ra._machines.state import Done, HandingOver


class HandOver(Replication):
    __slots__ = ()

    @property
    def takes_commands(self) -> bool:
        return self.role == "leader" and self.handing is None

    def hand_over(self, key: Any, to: str) -> None:
        """Make another member the leader. ``Done`` reports how that ended."""
        if self.role != "leader":
            result = "not_leader"
        elif to == self.me:
            result = "already_leader"
        elif to not in self.members.names:
            result = "unknown_member"
        elif to not in self.members.voters:
            result = "non_voter"
        else:
            self._end_hand_over("replaced")
            until = self.now + self.timings.election
            self.handing = HandingOver(key, to, self.term, until)
            return
        self.effects.append(Done(key, result))

    def _end_hand_over(self, result: str) -> None:
        if self.handing is not None:
            self.effects.append(Done(self.handing.key, result))
            self.handing = None

    def settle_hand_over(self) -> None:
        """Ask the successor as soon as it has everything; end when somebody leads."""
        handing = self.handing
        if handing is None:
            if self.role == "leader" and self.disk_hangs() and (others := self.others()):
                self.hand_over(None, max(others, key=lambda name: self.peers[name].match))
        elif self.term > handing.term and self.leader is not None:
            self._end_hand_over("ok" if self.leader == handing.to else "another_leads")
        elif self.now >= handing.until:
            self._end_hand_over("timeout")
        elif self.role == "leader":
            peer = self.peers.get(handing.to)
            if peer is None:
                self._end_hand_over("unknown_member")
            elif (
                peer.match == self.log.last
                and (self.commit == self.log.last or self.disk_hangs())
                and self.now - handing.asked_at >= self.timings.heartbeat
            ):
                handing.asked_at = self.now
                self.beat()
                self.send(handing.to, TakeOver(self.term, self.me))
