"""The telemetry event of a Raft member: ``raft_role_changed``."""

from otpy.ra._machines.state import Role
from otpy.runtime.node import Node


def role_changed(node: Node, cluster: str, role: Role, term: int, leader: str | None) -> None:
    """Emit ``raft_role_changed``."""
    if role == "leader":
        reason = "elected"
    elif role == "removed":
        reason = "removed"
    elif role == "follower":
        reason = "follows" if leader is not None else "leader_lost"
    else:
        reason = "stands"
    node.events.emit(
        "raft_role_changed",
        cluster=cluster,
        member=node.name,
        role=role,
        leader=leader,
        reason=reason,
        term=term,
    )
