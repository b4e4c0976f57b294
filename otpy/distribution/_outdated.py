"""Outdated nodes, which connect but cannot share Raft, hordes or stages with this version.

Cron needs no connection, so ``cron/_outdated.py`` goes by the rows of its ledger instead.
"""

from otpy.distribution.handshake import WHOLE_VALUES
from otpy.runtime.node import Node

OLDEST_RELEASE = "0.4"  # a node of an earlier one is outdated
FEATURE = WHOLE_VALUES  # that release was the first to announce it in the handshake


def is_outdated(node: Node, peer: str) -> bool:
    """Return whether ``peer`` is connected and runs a release before ``OLDEST_RELEASE``."""
    router = node.router
    return router is not None and router.lacks(peer, FEATURE)


def is_recent(node: Node, peer: str) -> bool:
    """Return whether ``peer`` is connected and runs ``OLDEST_RELEASE`` or a later one."""
    router = node.router
    return router is not None and router.understands(peer, FEATURE)


def refusal(peer: str, subject: str) -> str:
    """Return the message for an outdated node that tries to share a ``subject``, such as "Raft"."""
    return (
        f"{peer} runs an outdated otpy, which cannot share {subject} with this version. "
        f"Upgrade all nodes to otpy {OLDEST_RELEASE} first, one release at a time"
    )
