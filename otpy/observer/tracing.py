"""A trace of one process for an open page."""

from collections.abc import Callable
from typing import Any

from otpy import process
from otpy.inspection.cluster import receive_trace
from otpy.observer.actions import named
from otpy.observer.poller import ClusterPoller
from otpy.observer.texts import node_of
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

Put = Callable[[dict[str, Any]], None]


class Trace:
    """A trace whose items go to ``put``. The last one has ``ended``."""

    def __init__(self, poller: ClusterPoller, pid: str, match: str, who: str, put: Put) -> None:
        self.node = poller.cluster.node
        self.receiver: Pid | None = None
        if node_of(pid) not in poller.present():
            put({"ended": None, "error": "the node does not answer"})
            return
        options = {"match": match, "who": named(who)}
        with self.node.attached():
            self.receiver = process.spawn(receive_trace, node_of(pid), pid, options, put)

    def close(self) -> None:
        """End the trace."""
        if self.receiver is not None:
            with self.node.attached():
                process.exit(self.receiver, KILL)
