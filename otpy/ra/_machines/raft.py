"""A member of a Raft cluster, as a pure machine: events in, effects out.

The class is composed of the parts in this folder, which share the record in ``state.py``. Each part
names its section of the Raft paper or of Ongaro's thesis.

Every event has the time in seconds, by a clock that only goes forward, and a random number from 0
to 1, which is used if the event starts an election timeout. ``tick`` must be called about every
20 ms, or at ``wake_at``.
"""

from collections.abc import Sequence
from typing import Any, assert_never

from otpy.ra._machines.elections import Elections
from otpy.ra._machines.hand_over import HandOver
from otpy.ra._machines.membership import Members
from otpy.ra._machines.messages import (
    COMMAND,
    Append,
    Appended,
    AskPreVote,
    AskVote,
    Install,
    Message,
    PreVote,
    Refused,
    Removed,
    TakeOver,
    Vote,
)
from otpy.ra._machines.reads import Reads
from otpy.ra._machines.snapshots import Snapshots
from otpy.ra._machines.state import Effect, Send, Wanted


class Raft(Elections, Reads, Members, Snapshots, HandOver):
    """A member. Each method with ``now`` and ``draw`` is an event and returns its effects."""

    __slots__ = ()

    def start(self, now: float, draw: float) -> list[Effect]:
        """Begin. A member of a new cluster waits for ``stand_now`` or for a candidate."""
        self.event(now, draw)
        if self.has_left():
            self.role = "removed"
        elif self.term > 0:
            self.wait_for_leader()
        return self.settle()

    def receive(self, message: Message, now: float, draw: float) -> list[Effect]:
        self.event(now, draw)
        self._receive(message)
        return self.settle()

    def _receive(self, message: Message) -> None:
        match message:
            case Append():
                self.on_append(message)
            case Appended():
                self.on_appended(message)
            case Refused():
                self.on_refused(message)
            case AskPreVote():
                self.on_ask_pre_vote(message)
            case PreVote():
                self.on_pre_vote(message)
            case AskVote():
                self.on_ask_vote(message)
            case Vote():
                self.on_vote(message)
            case Install():
                self.on_install(message)
            case TakeOver():
                self.on_take_over(message)
            case Removed():
                self.on_removed(message)
            case _:
                assert_never(message)

    def tick(self, now: float, draw: float) -> list[Effect]:
        self.event(now, draw)
        self.check_quorum()
        if self.role != "leader" and now >= self.elect_at:
            self.ask_before()
        if self.role == "leader" and now >= self.beat_at:
            self.beat()
        self.keep_commit()
        return self.settle()

    def written(self, number: int, now: float, draw: float) -> list[Effect]:
        """Note that the disk has all writes up to this one, and keep the promises they back."""
        self.note_written(number, now, draw)
        return self.settle()

    def note_written(self, number: int, now: float, draw: float) -> None:
        """Do what ``written`` does just before another event, which returns the effects of both.

        Unless ``awaits_disk`` is true, a write may be noted as late as that.
        """
        self.event(now, draw)
        for to, message in self.release(number):
            if to == self.me:
                self._receive(message)
            else:
                self.effects.append(Send(to, message))

    def propose(self, commands: Sequence[bytes], now: float, draw: float) -> list[Effect]:
        """Put commands into the log. Only a member that ``takes_commands`` may be asked."""
        self.event(now, draw)
        assert self.takes_commands
        self.append([(self.term, COMMAND, command) for command in commands])
        return self.settle()

    def read(self, keys: list[Any], now: float, draw: float) -> list[Effect]:
        """Confirm reads, which share a round."""
        self.event(now, draw)
        self.ask_to_read(keys)
        return self.settle()

    def spread(self, now: float, draw: float) -> list[Effect]:
        """Notify the others at once of what is committed, because one of them must act on it."""
        self.event(now, draw)
        if self.role == "leader":
            self.beat()
        return self.settle()

    def change(self, wanted: Wanted, now: float, draw: float) -> list[Effect]:
        self.event(now, draw)
        self.change_members(wanted)
        return self.settle()

    def transfer(self, key: Any, to: str, now: float, draw: float) -> list[Effect]:
        self.event(now, draw)
        self.hand_over(key, to)
        return self.settle()

    def snapshot_taken(self, index: int, data: bytes, now: float, draw: float) -> list[Effect]:
        """Store the state after the entry at ``index`` in place of the log up to there."""
        self.event(now, draw)
        self.take_snapshot(index, data)
        return self.settle()

    def stand_now(self, now: float, draw: float) -> list[Effect]:
        """Stand for election without waiting for the timeout."""
        self.event(now, draw)
        if self.role != "leader":
            self.ask_before()
        return self.settle()

    def peer_down(self, name: str, now: float, draw: float) -> list[Effect]:
        """Note that a member is gone. A dead leader is replaced without a timeout."""
        self.event(now, draw)
        if name == self.leader and self.role == "follower":
            self.leader, self.heard = None, float("-inf")
            self.elect_at = now + (0.1 + self.turn()) * self.timings.heartbeat
        return self.settle()

    def peer_up(self, name: str, now: float, draw: float) -> list[Effect]:
        """Note that a member is back: a snapshot that it needs is sent at once."""
        self.event(now, draw)
        peer = self.peers.get(name)
        if peer is not None:
            peer.retry = peer.pause = 0.0
        return self.settle()

    @property
    def wake_at(self) -> float:
        """The latest time at which ``tick`` is needed."""
        return self.beat_at if self.role == "leader" else self.elect_at

    @property
    def awaits_disk(self) -> bool:
        """True if something can only go on when the disk has what it is writing."""
        for write in self.writes:
            if write.promises:
                return True
        if self.role != "leader" or not self.writes:
            return False
        for peer in self.peers.values():
            if peer.match > self.commit:
                return True
        return self.members.majority == 1

    def settle(self) -> list[Effect]:
        """Compare what is wanted with what is there, and return the difference as effects.

        A write comes before what is to be applied, because other members wait for it. Most events
        concern few parts, so those that have nothing to do are not called.
        """
        leads, members = self.role == "leader", self.log.members
        if leads:
            if members is not self.matched:
                self.match_peers()
            self.advance()
        if self.changes or self.removal or (leads and members is not self.settled):
            self.settle_members()
        if self.handing is not None or (leads and self.writes):
            self.settle_hand_over()
        if self.reads:
            self.settle_reads()
        if self.role == "leader":
            self.replicate()
        if self.commit_written < self.log.memberships[-1][0] <= self.commit:
            self.changed = True  # so that a restart does not take the change for a new one
        if self.changed or self.promises:
            self.flush()
        self.report()
        effects, self.effects = self.effects, []
        return effects
