"""Changes of the members, one at a time (thesis, chapter 4).

- A membership is in force from the moment it is in a member's log. If its entry is overwritten, the
  one before is in force again (``log.py``).
- A leader begins a change only when the one before is committed, and when an entry of its own term
  is committed. Without the second rule two majorities could exist that share nobody.
- A change that may not begin yet waits.
- A change with a ``Basis`` is refused if a member was added or removed since, even if the names are
  the same again. A later leader refuses it too, because a snapshot may hide such changes from it.
- A member can join without a vote, and gets one when it has caught up.
- A leader that is removed leads until the change is committed, and does not count itself.
- A removal that is not forced begins only when a majority of the remaining voters has answered
  since it was asked for, and is reported when it is committed. Only then may the data be deleted.
- An empty member may get the name of one that was removed, and others may not know of that yet. So
  it is made after a committed entry at which the name was free (``Identity``). It follows no leader
  of an earlier term, votes for no candidate that lacks this entry, and does not stand before it has
  the entry itself. Whoever still counts on the earlier member gets nothing from it.
"""

from typing import Any

from otpy.ra._machines.messages import MEMBERS, NEVER, Membership, Removed, TakeOver, pack
from otpy.ra._machines.replication import Replication
from otpy.ra._machines.state import Done, Progress, Vote, Wanted


class Members(Replication):
    __slots__ = ()

    def change_members(self, wanted: Wanted) -> None:
        """Add or remove a member, which may be the leader itself, as soon as that may begin."""
        if wanted.vote is None and not wanted.forced and self.role == "leader":
            wanted.round, wanted.until = self.begin_round(), self.now + self.timings.election
        self.changes.append(wanted)

    def has_left(self) -> bool:
        """Return whether the log says that the member was removed; that of a new one does not."""
        if 0 < self.born.index >= self.log.memberships[-1][0]:
            return False
        there = self.committed_members()
        return bool(there.voters) and self.me not in (*there.names, *self.members.names)

    def may_change(self) -> bool:
        return self.log.memberships[-1][0] <= self.commit and self.first <= self.commit

    def settle_members(self) -> None:
        """Begin the next change, give votes to members that have caught up, and leave."""
        if self.role != "leader":
            while self.changes:
                self.effects.append(Done(self.changes.pop(0).key, "not_leader"))
            if self.removal is not None:
                self.effects.append(Done(self.removal[0], "lost"))
                self.removal = None
            return
        members = self.log.members
        if (members is self.settled and not self.changes) or not self.may_change():
            return
        self._notify_removed()
        if self.removal is not None:
            self.effects.append(Done(self.removal[0], ("ok", self.removal[1], self.term)))
            self.removal = None
        if self.me not in self.members.names:
            self._leave()
            return
        for name, index in self.members.joining.items():
            peer = self.peers[name]
            alive = self.now - peer.heard < self.timings.election
            if index != NEVER and peer.match >= index and alive:
                self.put_members(self._with(name, "now"))
                return
        while self.changes and self.may_change():
            wanted = self.changes[0]
            silent = self._lacking(wanted) if wanted.round else ()
            if silent and self.now < wanted.until:
                break
            del self.changes[0]
            result = ("no_majority", silent) if silent else self._begin(wanted)
            if wanted.round and result[0] == "ok":
                self.removal = (wanted.key, self.log.last)
            else:
                self.effects.append(Done(wanted.key, result))
        if not members.joining:
            self.settled = members

    def _lacking(self, wanted: Wanted) -> tuple[str, ...]:
        """Return the new voters that have not answered, unless the others are a majority."""
        members = self._with(wanted.name, wanted.vote)
        silent = tuple(
            name
            for name in members.voters
            if name != self.me and self.peers[name].round < wanted.round
        )
        return silent if len(members.voters) - len(silent) < members.majority else ()

    def _begin(self, wanted: Wanted) -> Any:
        name, vote, names = wanted.name, wanted.vote, self.members.names
        if vote is None and name not in names:
            return "not_member"
        if vote is not None and name in names:
            return "already_member"
        if wanted.basis is not None:
            term, index, known = wanted.basis
            if term > self.term:
                return "lost"  # a later leader may have taken an earlier attempt
            if term < self.term or (term, index) < self.last_change or known != frozenset(names):
                return "members_changed"
        members = self._with(name, vote)
        if not members.voters:
            return "last_member"
        self.last_change = (self.term, self.put_members(members))
        return ("ok", self.log.last, self.term)

    def _with(self, name: str, vote: Vote | None) -> Membership:
        """Return the membership with another vote of one member, or without it."""
        voters = tuple(one for one in self.members.voters if one != name)
        joining = {one: at for one, at in self.members.joining.items() if one != name}
        if vote == "now":
            voters = (*voters, name)
        elif vote is not None:
            joining[name] = self.log.last if vote == "later" else NEVER
        return Membership(voters, joining)

    def put_members(self, members: Membership) -> int:
        """Put a membership into the log, which puts it in force; return its index."""
        self.leaving = tuple(name for name in self.members.names if name not in members.names)
        index = self.append([(self.term, MEMBERS, pack(members))])
        self.match_peers()
        return index

    def match_peers(self) -> None:
        """Keep a record of each other member, and of no one else."""
        if self.matched is self.log.members:
            return
        self.matched = self.log.members
        names = self.members.names
        for name in names:
            if name != self.me and name not in self.peers:
                self.peers[name] = Progress(self.log.last + 1, self.now)
        for name in [one for one in self.peers if one not in names]:
            del self.peers[name]

    def _notify_removed(self) -> None:
        began = self.log.memberships[-1][0]
        for name in self.leaving:
            if name != self.me:
                self.send(name, Removed(self.term, self.me, began))
        self.leaving = ()

    def _leave(self) -> None:
        """End the own leadership after the own removal; the best of the others takes over."""
        best = max(self.members.voters, key=lambda name: self.peers[name].match)
        self.send(best, TakeOver(self.term, self.me))
        self.follow(self.term)
        self.role, self.elect_at = "removed", float("inf")
