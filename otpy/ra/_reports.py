"""What a Raft member tells the operator: its role, new leaders and members, and problems."""

import logging
from collections.abc import Callable, Sequence

from otpy import gen_server
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy._runtime.spawning import spawn
from otpy.ra._addresses import SERVER, Addresses
from otpy.ra._machines.raft import Raft
from otpy.ra._machines.state import Role
from otpy.terms.errors import CallExit
from otpy.terms.names import At
from otpy.terms.values import is_mapping

LOG = logger("otpy.ra")
CHECK_INTERVAL = 1.0  # seconds between two checks of a member
SILENT_TIMEOUTS = 3  # election timeouts after which a member that does not answer is silent
REPORT_AFTER = 10.0  # seconds for which a leader or a member may be away, as in a restart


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


def silent_members(raft: Raft, now: float) -> list[str]:
    since = now - SILENT_TIMEOUTS * raft.timings.election
    return [name for name, peer in list(raft.peers.items()) if peer.heard < since]


def check_health(raft: Raft, addresses: Addresses) -> None:
    node, cluster = addresses.node, addresses.cluster
    leaderless = raft.leader is None and raft.role != "removed"
    silent = addresses.nodes_of(silent_members(raft, raft.now))
    if not (leaderless or silent or node.problems.open):
        return
    no_leader = Problem(node, LOG, "raft_no_leader", cluster)
    if leaderless:
        _report(_report_leaderless, no_leader, cluster, addresses.nodes_of(raft.members.voters))
    else:
        no_leader.clear(f"the Raft cluster {cluster!r} has a leader again")
    missing = Problem(node, LOG, "raft_member_missing", cluster)
    if silent:
        _report(_report_missing, missing, cluster, silent)
    else:
        missing.clear(f"this node no longer misses a member of the Raft cluster {cluster!r}")


def _report(how: Callable[..., None], problem: Problem, cluster: str, nodes: Sequence[str]) -> None:
    """Report a problem, in another process if that asks other nodes. A member must not block."""
    if any(one in problem.node.peers for one in nodes):
        spawn(how, problem, cluster, nodes, green=True)
    else:
        how(problem, cluster, nodes)


def _report_leaderless(problem: Problem, cluster: str, voters: Sequence[str]) -> None:
    node = problem.node
    text = f"the Raft cluster {cluster!r} has no leader, as far as this node knows"
    away = [one for one in voters if one != node.name and one not in node.peers]
    emptied = [one for one in voters if _has_lost_data(node, cluster, one)]
    if away:
        text += f"; it is not connected to {', '.join(away)}"
    if emptied:
        text += f"; the members on {', '.join(emptied)} have lost their data"
    if not (away or emptied):
        text += f"; a majority of its members must run: {', '.join(voters)}"
    elif 2 * len({*away, *emptied}) >= len(voters):
        text += (
            f". If they are lost for good, call ra.force_shrink_to({cluster!r}), which may lose "
            "the latest commands"
        )
    problem.report(text, logging.ERROR, after=REPORT_AFTER)


def _has_lost_data(node: Node, cluster: str, other: str) -> bool:
    """Return whether another node is connected, and says that it has no data of a cluster."""
    if other not in node.peers:
        return False
    try:
        about: object = gen_server.call(At(SERVER, other), ("about", cluster), CHECK_INTERVAL)
    except CallExit:
        return False
    return is_mapping(about) and about["birth"] is None


def _report_missing(problem: Problem, cluster: str, silent: Sequence[str]) -> None:
    """Report a silent member whose node says that it has no data, or else all silent members."""
    for node in silent:
        if _has_lost_data(problem.node, cluster, node):
            problem.report(
                f"the member of the Raft cluster {cluster!r} on {node} has lost its data; call "
                f"ra.replace_member({cluster!r}, {node!r})",
                logging.ERROR,
            )
            return
    text = f"the Raft cluster {cluster!r} gets no answer from its member on {', '.join(silent)}"
    problem.report(text, after=REPORT_AFTER)


def report_forgotten(cluster: str, node: str, index: int) -> None:
    LOG.error(
        "the member of the Raft cluster %r on %s has lost entries up to %d that it had "
        "acknowledged, and gets them again. Was its folder restored from a backup? That can lose "
        "answered commands; use ra.replace_member instead",
        cluster,
        node,
        index,
    )
