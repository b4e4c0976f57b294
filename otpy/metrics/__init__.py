"""Metrics for Prometheus: each node has a registry, which its program serves at ``/metrics``.

``otpy run --ops`` does so by itself. In a web application one line does it::

    app.mount("/metrics", metrics.app())

``ALERTS`` is a file with alert rules, which Prometheus loads.

Label values come from your code, such as classes, ids of children and names of elections. A label
has at most 100 values, and further ones are added up as ``other``. The series about a node that has
gone end after 5 minutes. ``otpy_child_restarts_total``, ``otpy_leader_changes_total`` and
``otpy_cron_runs_total`` start at 0, so that ``increase()`` sees the first event. A series of
``otpy_crashes_total`` begins with the first crash of its class.

The keys of a horde are labelled by their class, never by the key.

In ``otpy_task_attempts_total``, the outcome of an attempt is "done", "retried", or "failed" if it
was the last. It is "blocked" if the function could not be called, for example because your release
lacks it.

A saved task that is planned for later does not count as waiting.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Any

from prometheus_client import REGISTRY, CollectorRegistry
from prometheus_client import Metric as Family
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from otpy._inspection.web_server import server_id
from otpy._runtime._current import current, current_or_none, may_wait, shares_thread
from otpy._runtime._default import default_or_none
from otpy._runtime.node import Node, running_nodes
from otpy.metrics._collector import METRICS, Metrics
from otpy.metrics._series import Series
from otpy.metrics._workers import Plain, Workers, merged, plain
from otpy.terms.errors import BadArgument

# Relies on internals of prometheus-client: a registry's ``_collector_to_names``. If that attribute
# changes, the program's metrics appear twice. Check with
# tests/metrics/test_metrics_of_workers.py.

ALERTS = Path(__file__).with_name("alerts.yml")
_NESTED = ContextVar("otpy_metrics_nested", default=False)
Answer = Callable[[Any, Any, Any], Awaitable[None]]


def _on_thread[T](work: Callable[[], T]) -> T:
    """Return the result of a function that waits; on a thread of its own if this one must not."""
    if may_wait() and not shares_thread():
        return work()
    with ThreadPoolExecutor(1, "otpy-metrics") as thread:
        return thread.submit(work).result()


def _described() -> list[Family]:
    """Return otpy's families without series. A registry asks for them when it gets a collector."""
    return [_family(name, Series(metric)) for name, metric in METRICS.items()]


def _of_program() -> list[Family]:
    """Return the metrics in the client's own registry, such as ``process_*``, without otpy's."""
    ours = {family.name for family in _described()}
    token = _NESTED.set(True)  # a collector of otpy in there must not ask the other workers again
    try:
        return [family for family in REGISTRY.collect() if family.name not in ours]
    finally:
        _NESTED.reset(token)


class _OfNode(Collector):
    def __init__(self, node: Node) -> None:
        self._metrics = Metrics(node)

    def collect(self) -> Iterable[Family]:
        _on_thread(self._metrics.read)  # it pauses now and then, so that processes can run
        return [_family(name, series) for name, series in self._metrics.series.items()]


class _NodeRegistry(CollectorRegistry):
    """The metrics of a node and of the program. It may be registered in ``REGISTRY`` itself."""

    def __init__(self, node: Node) -> None:
        super().__init__()
        self.register(_OfNode(node))

    def describe(self) -> Iterable[Family]:
        return _described()

    def collect(self) -> Iterable[Family]:
        if _NESTED.get():
            return []
        is_inside = self in getattr(REGISTRY, "_collector_to_names", ())  # no public API says it
        return [*super().collect(), *([] if is_inside else _of_program())]


class _Registry:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._registry: _NodeRegistry | None = None

    def of(self, node: Node) -> _NodeRegistry:
        with self._lock:
            if self._registry is None:
                self._registry = _NodeRegistry(node)
            return self._registry


def _own(node: Node, program: bool) -> list[Family]:
    """Return the metrics of a node, and with ``program`` all others of this OS process."""
    own = CollectorRegistry.collect(registry(node))
    return [*own, *(_of_program() if program else [])]


def _answer_worker(program: bool) -> list[Plain]:
    """Return the metrics of this node for another worker. Called through ``erpc``."""
    return plain(_own(current().node, program))


class _Scrape(Collector):
    def __init__(self, node: Node | None, workers: bool, program: bool) -> None:
        self._node = node
        self._workers = workers
        self._program = program

    def describe(self) -> Iterable[Family]:
        return _described()

    def collect(self) -> Iterable[Family]:
        if _NESTED.get() or (node := self._node or default_or_none() or _only_node()) is None:
            return []
        own = _own(node, self._program)
        server = server_id() if self._workers and node.router is not None else None
        if server is None:
            return own
        ask = partial(node.own(Workers).ask, node, server, _answer_worker, self._program)
        others = _on_thread(ask)
        return merged({node.name: plain(own), **others})


def _only_node() -> Node | None:
    """Return the program's node, or None if none runs yet. Raises ``BadArgument`` for several."""
    nodes = set(running_nodes())
    if len(nodes) > 1:
        raise BadArgument("metrics.collector() finds several nodes; pass one of them to it")
    return nodes.pop() if nodes else None


def _family(name: str, series: Series) -> Family:
    metric = series.metric
    numbers, histograms = series.rows()
    if metric.kind == "histogram":
        family = HistogramMetricFamily(name, metric.help, labels=metric.labels)
        for labels, (counts, total) in histograms.items():
            bounds = map(str, (*metric.bounds, "+Inf"))
            family.add_metric(labels, list(zip(bounds, accumulate(counts), strict=True)), total)
        return family
    kind = CounterMetricFamily if metric.kind == "counter" else GaugeMetricFamily
    made = kind(name, metric.help, labels=metric.labels)
    for labels, number in numbers.items():
        made.add_metric(labels, number)
    return made


def registry(node: Node | None = None) -> CollectorRegistry:
    """Return the registry of a node; by default of the node that the caller runs on.

    It also has what the program has in ``prometheus_client.REGISTRY``. Events count from the first
    call on.

    Without a web server, pass it as ``registry=`` to ``start_http_server`` of
    ``prometheus_client``. It always has the metrics of just one node.
    """
    source = current().node if node is None else node
    return source.own(_Registry).of(source)


def collector(node: Node | None = None, *, workers: bool = True) -> Collector:
    """Return a collector of otpy's metrics alone: ``REGISTRY.register(metrics.collector())``.

    Without ``node`` it has those of the node that the caller runs on. Outside a process, as at
    import, it is the node that the program runs at the time of the scrape. ``workers`` is the
    option of ``app``, but here it covers only otpy's metrics, and not your own.

    If you register the collector before the node has started, the counters begin with the first
    scrape. A WSGI worker without children has no node, and so no metrics, until a view needs one.
    """
    if node is None and (me := current_or_none()) is not None:
        node = me.node
    if node is not None:
        registry(node)  # events count from now on
    return _Scrape(node, workers, program=False)


def _page(node: Node | None, accept: str = "", workers: bool = False) -> tuple[bytes, str]:
    """Return the metrics of a node as text, and its content type; ``accept`` is the header.

    Before the node has started, these are only the metrics of the program.
    """
    encode, kind = choose_encoder(accept)
    source: Any = REGISTRY if node is None else _Scrape(node, workers, program=True)
    return encode(source), kind


def app(node: Node | None = None, *, workers: bool = True) -> Answer:
    """Return an ASGI application that answers with the metrics of a node.

    Without ``node`` it is the one that ``asgi.lifespan`` runs for the application around this one.

    If the workers of the web server are connected, as with ``node="web"``, each answers for all,
    and the series have the label ``worker``. Pass ``workers=False`` if each has its own port.

    A worker that does not answer within 3 seconds is left out, as are the nodes of other servers.
    """

    async def answer(scope: Any, receive: Any, send: Any) -> None:
        source = node or scope.get("state", {}).get("otpy_node")
        if source is None:
            raise BadArgument(
                "metrics.app() is not below an asgi.lifespan, or the server runs no lifespan; pass "
                "the node to it"
            )
        headers = {name: value.decode("latin-1") for name, value in scope["headers"]}
        body, kind = await asyncio.to_thread(_page, source, headers.get(b"accept", ""), workers)
        response_headers = [
            (b"content-type", kind.encode()),
            (b"content-length", str(len(body)).encode()),
        ]
        await send({"type": "http.response.start", "status": 200, "headers": response_headers})
        await send({"type": "http.response.body", "body": body})

    return answer


__all__ = ["ALERTS", "METRICS", "app", "collector", "registry"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
