"""What a Raft member reports: ``raft_role_changed``, and new leaders and members in the log."""

from otpy._runtime.logger import logger
from otpy.ra._addresses import Addresses
from otpy.ra._machines.raft import Raft
from otpy.ra._machines.state import Role

LOG = logger("otpy.ra")


class Reporter:
    """Logs each change once. What a member's disk has at the start was logged before."""

    __slots__ = ("addresses", "index", "members", "raft", "removed", "term")

    def __init__(self, raft: Raft, addresses: Addresses) -> None:
        self.raft, self.addresses = raft, addresses
        self.term, self.removed = raft.log.last_term, False
        self.index, self.members = raft.commit, raft.log.members_at(raft.commit)

    def log(self, text: str) -> None:
        LOG.info("%s on %s: %s", self.addresses.cluster, self.addresses.node.name, text)

    def role_changed(self, role: Role, term: int, leader: str | None) -> None:
        """Emit ``raft_role_changed``, and log a new leader or the own removal."""
        node = self.addresses.node
        follower = "follows" if leader is not None else "leader_lost"
        reasons = {"leader": "elected", "removed": "removed", "follower": follower}
        node.events.emit(
            "raft_role_changed",
            cluster=self.addresses.cluster,
            member=node.name,
            role=role,
            leader=leader,
            reason=reasons.get(role, "stands"),
            term=term,
        )
        if leader is not None and term > self.term:
            self.term = term
            self.log(f"{leader} is the leader in term {term}")
        if role == "removed" and not (self.removed or self.raft.has_left()):
            self.removed = True  # a follower never gets the entry of its removal
            self.log(f"{node.name} was removed")

    def log_members(self) -> None:
        """Log the changes of members that have been committed, since this member was made."""
        raft, nodes = self.raft, self.addresses.nodes_of
        for index, new in raft.log.memberships:
            if not self.index < index <= raft.commit:
                continue
            old, self.index, self.members = self.members, index, new
            if new != old and index > raft.born.index:
                before = set(old.names) or set(new.names) - {raft.me}  # a new member knows none
                parts = {
                    "{} was added": set(new.names) - before,
                    "{} was promoted": set(new.voters) & set(old.joining),
                    "{} was removed": before - set(new.names),
                }
                said = [text.format(one) for text in parts for one in sorted(nodes(parts[text]))]
                self.log("; ".join([*said, f"the voters are {', '.join(nodes(new.voters))}"]))
