"""Members of a Raft cluster with one mistake each, for tests that must find them.

Most of these mistakes have happened to somebody: in ra, in etcd, in Redis-Raft, or in the thesis.
"""

from otpy.ra._machines.log import Log, Snapshot
from otpy.ra._machines.messages import Appended, Vote
from otpy.ra._machines.raft import Raft
from otpy.ra._machines.results import Results
from otpy.ra._machines.state import Done, Identity
from otpy.ra._machines.user_machine import Replicated


class VotesBeforeTheDiskHasIt(Raft):
    def promise(self, to, message):
        early = isinstance(message, Vote) and to != self.me
        (self.send if early else super().promise)(to, message)


class AcknowledgesBeforeTheDiskHasIt(Raft):
    def promise(self, to, message):
        (self.send if isinstance(message, Appended) else super().promise)(to, message)


class LeaderCountsItselfEarly(Raft):
    def disk_has(self, name):
        return self.log.last if name == self.me else super().disk_has(name)


class CommitsOlderTermsByCounting(Raft):
    """Figure 8 of the paper."""

    def advance(self):
        if self.role == "leader":
            have = sorted((self.disk_has(name) for name in self.members.voters), reverse=True)
            self.commit = max(self.commit, have[self.members.majority - 1])


class TruncatesOnEveryAppend(Raft):
    def accept(self, before, entries):
        first = max(before, self.commit) + 1
        if self.log.last >= first:
            self.overwrite(first, entries[first - before - 1 :])
        else:
            super().accept(before, entries)


class TakesTheCommitIndexAsItIs(Raft):
    def proven(self, shared):
        return self.log.last


class ComparesLengthsOnly(Raft):
    def is_up_to_date(self, last, last_term):
        return last >= self.log.last


class LeadsOnWithoutAMajority(Raft):
    """No mistake, and the base of two: check-quorum hides them most of the time."""

    def check_quorum(self):
        pass


class ReadsWithoutAskingAMajority(LeadsOnWithoutAMajority):
    """Etcd in 2014, found by Jepsen."""

    def confirmed(self):
        return self.round + 1


class ReadsBeforeItsFirstEntry(Raft):
    """ra #342."""

    def index_to_read(self):
        return self.commit


class CountsAnswersToEarlierRounds(LeadsOnWithoutAMajority):
    """ra #340 and #483."""

    def _on_answer(self, message):
        peer = super()._on_answer(message)
        if peer is not None:
            peer.round = self.round
        return peer


class ChangesMembersBeforeItsFirstEntry(Raft):
    """The mistake in the thesis, corrected in 2015."""

    def may_change(self):
        return self.log.memberships[-1][0] <= self.commit


class KeepsOverwrittenMemberships(Raft):
    def __init__(self, *args):
        super().__init__(*args)
        self.log.__class__ = ForgetfulLog


class ForgetfulLog(Log):
    __slots__ = ()

    def cut(self, first):
        del self.entries[first - self.base - 1 :]
        self.last = first - 1


class ChangesTwiceAtOnce(Raft):
    def may_change(self):
        return self.first <= self.commit


class SnapshotsWithALaterIndex(Raft):
    def take_snapshot(self, index, data):
        super().take_snapshot(self.handed, data)


class SnapshotsWithoutMembers(Raft):
    def take_snapshot(self, index, data):
        super().take_snapshot(index, data)
        if self.snapshot is not None:
            one = self.snapshot[0]
            first = type(one.members)(("m1@h", "m2@h", "m3@h"))
            self.snapshot = (Snapshot(one.index, one.term, first, one.data), False)


class WaitsForACandidateThatWaits(Raft):
    """ra #439: a longer log in an earlier term, and a later term with a shorter log."""

    def on_pre_vote(self, answer):
        if answer.term <= self.term:
            super().on_pre_vote(answer)


class TakesTheIdentityOfItsPredecessor(Raft):
    def __init__(self, born, *args):
        super().__init__(Identity(born.name), *args)


class ReportsARemovalBeforeItIsCommitted(Raft):
    def settle_members(self):
        super().settle_members()
        if self.removal is not None:
            self.effects.append(Done(self.removal[0], ("ok", self.removal[1], self.term)))
            self.removal = None


class AppliesRepeatedCommands(Replicated):
    def _apply(self, index, term, command):
        self.index = index
        return self._run(index, term, command)


class DecidesBeforeItHasSeenEarlierTerms(Results):
    deciding = property(lambda self: bool(self.term))


class SettlesBeforeTheVerdictsHaveArrived(Results):
    def knowledge(self):
        settled, _, seals = super().knowledge()
        return settled, 0, seals


class BlamesTheCommandForALackOfMemory(Results):
    def decide(self, expects_news):
        self.held.raised.passing = False
        return super().decide(expects_news)


class TakesTwoReleasesForOne(Results):
    def __init__(self, replicated, code):
        super().__init__(replicated, b"alike")
