"""The metrics of all workers of a web server, from whichever worker gets the scrape.

The workers share one port, so a scrape reaches one of them by chance. That worker asks the others
for their metrics, and gives each series the label ``worker``. The series are not added up, because
a sum of counters would fall whenever a worker is replaced.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

from prometheus_client import Metric as Family

from otpy import erpc
from otpy._inspection.cluster import Cluster
from otpy._runtime.node import Node
from otpy._system import clocks
from otpy.metrics._collector import LOG
from otpy.terms.errors import NodeError, RemoteError, RemoteTimeout
from otpy.terms.pid import Creation

ANSWER_TIMEOUT = 3.0  # seconds for the other workers; Prometheus waits 10 by default
LABEL = "worker"
# A family as it travels: name, help, type, unit, and the name, labels and value of each sample.
Sample = tuple[str, dict[str, str], float]
Plain = tuple[str, str, str, str, list[Sample]]


def plain(families: Iterable[Family]) -> list[Plain]:
    """Return metrics in the form in which they travel."""
    return [
        (
            *(one.name, one.documentation, one.type, one.unit),
            [(sample.name, dict(sample.labels), float(sample.value)) for sample in one.samples],
        )
        for one in families
    ]


class Workers:
    def __init__(self) -> None:
        self._is_worker: dict[Creation, bool] = {}  # the answers of the connected nodes

    def _find(self, node: Node, server: str) -> list[str]:
        """Return their names. Each node of the host is asked once whether it is one."""
        host = node.name.partition("@")[2]
        near = {
            creation: name
            for name, creation in list(node.peers.items())
            if name.partition("@")[2] == host and node.connections.sees(name)
        }
        known = {one: is_worker for one, is_worker in self._is_worker.items() if one in near}
        new = {name: creation for creation, name in near.items() if creation not in known}
        for one in Cluster(node).ask("web_server", new, ANSWER_TIMEOUT, server=server):
            if one["error"] not in ("timeout", "noconnection"):
                known[new[one["node"]]] = one.get("is_worker", False)
        self._is_worker = known
        return [near[creation] for creation, is_worker in known.items() if is_worker]

    def ask(
        self, node: Node, server: str, answer: Callable[..., list[Plain]], *args: Any
    ) -> dict[str, list[Plain]]:
        """Return ``answer(*args)`` of each. One that fails, or takes too long, is left out."""
        found: dict[str, list[Plain]] = {}
        with suppress(NodeError), node.attached():  # this node may have stopped
            names = self._find(node, server)
            requests = {name: erpc.send_request(name, answer, *args) for name in names}
            until = clocks.monotonic() + ANSWER_TIMEOUT
            for name, request in requests.items():
                try:
                    got: Any = erpc.receive_response(request, max(0.0, until - clocks.monotonic()))
                    found[name] = got
                except (RemoteError, RemoteTimeout) as error:
                    LOG.warning("the metrics of the worker %s are left out: %s", name, error)
        return found


def merged(of_workers: Mapping[str, list[Plain]]) -> list[Family]:
    """Return the families of all workers, each series with the name of its worker's node."""
    families: dict[str, Family] = {}
    for worker in sorted(of_workers):
        for name, documentation, kind, unit, samples in of_workers[worker]:
            if name not in families:
                families[name] = Family(name, documentation, kind, unit)
            for sample, labels, value in samples:
                if LABEL in labels:  # as Prometheus renames a label that it needs itself
                    labels = {**labels, f"exported_{LABEL}": labels[LABEL]}
                families[name].add_sample(sample, {**labels, LABEL: worker}, value)
    return list(families.values())
