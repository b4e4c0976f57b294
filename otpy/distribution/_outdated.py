"""Nodes of otpy 0.1 and 0.2, which connect but cannot share Raft, hordes, stages or cron."""

from otpy.distribution.handshake import NAMED_FIELDS
from otpy.runtime.node import Node


def is_outdated(node: Node, peer: str) -> bool:
    """Return whether ``peer`` is connected and runs otpy 0.1 or 0.2."""
    return node.router is not None and node.router.lacks(peer, NAMED_FIELDS)


def refusal(peer: str, subject: str) -> str:
    """Return the message for an outdated node that tries to share a ``subject``, such as "Raft"."""
    return (
        f"{peer} runs otpy 0.2 or earlier, which cannot share {subject} with this version. "
        "Upgrade all nodes to otpy 0.3 first"
    )
