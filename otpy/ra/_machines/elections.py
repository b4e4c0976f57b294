"""Elections (Raft, section 5.2 and 5.4.1) with pre-vote and check-quorum (thesis, 9.6 and 6.2).

- A member that hears from no leader first asks whether it would win. Only when a majority says yes
  does it raise its term and ask for votes. So a member that was cut off deposes nobody.
- A member that hears from a leader ignores requests for votes, unless the leader itself handed
  over.
- A leader that does not hear from a majority steps down.
"""

from otpy.ra._machines.messages import (
    MEMBERS,
    NOTHING,
    AskPreVote,
    AskVote,
    PreVote,
    Removed,
    TakeOver,
    Vote,
    pack,
)
from otpy.ra._machines.state import Progress, State


class Elections(State):
    __slots__ = ()

    def may_stand(self) -> bool:
        """Return whether the member has a vote, or loses it only by an uncommitted entry."""
        if self.role == "removed" or self.disk_hangs() or self.log.last < self.born.index:
            return False
        return self.me in self.members.voters or self.me in self.committed_members().voters

    def hears_a_leader(self) -> bool:
        """Return whether the member leads, or heard a leader within the shortest timeout."""
        return self.role == "leader" or self.now - self.heard < self.timings.election

    def is_up_to_date(self, last: int, last_term: int) -> bool:
        """Return whether a log that ends so has all that the own one has (section 5.4.1).

        It must also have the entry after which this member was made.
        """
        own, born = (self.log.last_term, self.log.last), (self.born.term, self.born.index)
        return (last_term, last) >= max(own, born)

    def has_won(self) -> bool:
        return len(self.votes.intersection(self.members.voters)) >= self.members.majority

    # Standing for election.

    def ask_before(self) -> None:
        """Ask the others whether the member would win."""
        self.wait_for_leader()
        if not self.may_stand():
            return
        self.role, self.leader = "pre_candidate", None
        self.votes = {self.me}
        self.poll += 1
        log = self.log
        for name in self.others():
            ask = AskPreVote(self.term + 1, self.me, log.last, log.last_term, self.poll)
            self.send(name, ask)
        if self.has_won():
            self.stand()

    def stand(self, handed_over: bool = False) -> None:
        """Become a candidate in a new term.

        The requests are promises: a candidate that forgot them could stand in the same term again
        with a shorter log, and win by the votes for the longer one.
        """
        self.term, self.vote, self.changed = self.term + 1, self.me, True
        self.role, self.leader = "candidate", None
        self.votes = set()
        self.wait_for_leader()
        log = self.log
        self.promise(self.me, Vote(self.term, self.me, True))
        for name in self.others():
            ask = AskVote(self.term, self.me, log.last, log.last_term, handed_over)
            self.promise(name, ask)

    def lead(self) -> None:
        """Become the leader, and append an entry of the new term at once (section 8).

        The first entry of all is the membership, for members that join later.
        """
        self.role, self.leader = "leader", self.me
        following = self.log.last + 1
        names = [name for name in self.members.names if name != self.me]
        self.peers = {name: Progress(following, self.now) for name in names}
        if self.log.last == 0:
            # Readers of a ``Membership`` ignore the third item.
            data = pack((self.members.voters, self.members.joining, self.greeting))
            self.first = self.append([(self.term, MEMBERS, data)])
        else:
            self.first = self.append([(self.term, NOTHING, self.greeting)])
        self.beat_at = self.now

    # Messages.

    def on_ask_pre_vote(self, ask: AskPreVote) -> None:
        """Say whether the sender would get the vote. Neither term nor vote change."""
        if self.notify_removed(ask.sender):
            return
        granted = (
            ask.term > self.term
            and not self.hears_a_leader()
            and self.is_up_to_date(ask.last, ask.last_term)
        )
        self.send(ask.sender, PreVote(self.term, self.me, ask.poll, granted))

    def on_pre_vote(self, answer: PreVote) -> None:
        if answer.term > self.term:
            if not self.hears_a_leader():
                self.follow(answer.term)
        elif self.role == "pre_candidate" and answer.granted and answer.poll == self.poll:
            self.votes.add(answer.sender)
            if self.has_won():
                self.stand()

    def on_ask_vote(self, ask: AskVote) -> None:
        """Vote for the sender, once in a term, if its log has all that the own one has."""
        if self.notify_removed(ask.sender):
            return
        if ask.term < self.term:
            self.send(ask.sender, Vote(self.term, self.me, False))
            return
        if self.hears_a_leader() and not ask.handed_over:
            return
        if ask.term > self.term:
            self.follow(ask.term)
        free = self.vote is None or self.vote == ask.sender
        granted = free and self.is_up_to_date(ask.last, ask.last_term)
        if granted:
            self.changed |= self.vote is None
            self.vote = ask.sender
            self.wait_for_leader()
        self.promise(ask.sender, Vote(self.term, self.me, granted))

    def on_vote(self, vote: Vote) -> None:
        """Count a vote; one that arrives twice counts once."""
        if vote.term > self.term:
            self.follow(vote.term)
        elif self.role == "candidate" and vote.term == self.term and vote.granted:
            self.votes.add(vote.sender)
            if self.has_won():
                self.lead()

    def on_take_over(self, message: TakeOver) -> None:
        if message.term == self.term and self.role == "follower" and self.may_stand():
            self.stand(handed_over=True)

    def notify_removed(self, sender: str) -> bool:
        if self.role != "leader" or sender in self.members.names:
            return False
        began = self.log.memberships[-1][0]
        if began <= self.commit and self.first <= self.commit:
            self.send(sender, Removed(self.term, self.me, began))
        return True

    def on_removed(self, message: Removed) -> None:
        """Take part in no election any more, unless the member was added again since."""
        if message.term < self.term or message.index < self.log.memberships[-1][0]:
            return
        if message.index <= self.born.index:
            return  # the removal of an earlier member with this name
        self.follow(message.term)
        self.role, self.leader = "removed", message.sender
        self.elect_at = float("inf")

    # Time.

    def check_quorum(self) -> None:
        """Step down if no majority was heard within the shortest election timeout."""
        if self.role != "leader":
            return
        since = self.now - self.timings.election
        heard = sum(
            name == self.me or self.peers[name].heard >= since for name in self.members.voters
        )
        if heard < self.members.majority:
            self.heard = float("-inf")
            self.follow(self.term)
