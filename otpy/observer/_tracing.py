"""A trace of one process for an open page."""

from collections.abc import Callable
from typing import Any

from otpy import process
from otpy._inspection.cluster import receive_trace
from otpy.observer._actions import named, why_out_of_reach
from otpy.observer._poller import ClusterPoller
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

Put = Callable[[dict[str, Any]], None]


class Trace:
    """A trace whose items go to ``put``. The last one has ``ended``."""

    def __init__(self, poller: ClusterPoller, order: dict[str, str], who: str, put: Put) -> None:
        self.node = poller.cluster.node
        self.receiver: Pid | None = None
        node = poller.node_with(order["incarnation"])
        if node is None:
            put({"ended": None, "error": why_out_of_reach(poller, order)})
            return
        options = {"match": order["match"], "who": named(who)}
        with self.node.attached():
            self.receiver = process.spawn(receive_trace, node, order["of"], options, put)

    def close(self) -> None:
        if self.receiver is not None:
            with self.node.attached():
                process.exit(self.receiver, KILL)
