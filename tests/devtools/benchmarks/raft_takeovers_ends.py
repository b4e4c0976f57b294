"""The code of each node in ``raft_takeovers.py``."""

import time
from typing import Any

from otpy import Leader, gen_server, node, ra

CURRENT_TERM: list[float] = []  # the start of this node's term, if it leads


def start(folder: str, names: list[str], ttl: float) -> None:
    """Start this node's member of the Raft cluster, and its candidate."""

    class Job(Leader, election=ra.Raft("job", ttl=ttl)):
        def elected(self, state: None, lease: Any) -> None:
            CURRENT_TERM.append(time.monotonic())

        def surrendered(self, state: None) -> None:
            CURRENT_TERM.clear()

    elections = ra.ClusterSpec("elections", ra.Elections, names)
    ra.start(f"{folder}/raft/{node.self_()}", clusters=[elections])
    gen_server.start(Job, None)


def elected_at() -> float:
    """Return the start of this node's term by the host's monotonic clock, or 0 for a follower."""
    return max(CURRENT_TERM, default=0.0)
