"""Metrics for Prometheus: each node has a registry, which its program serves at ``/metrics``.

``otpy run --ops`` does so by itself. In a web application one line does it::

    app.mount("/metrics", metrics.app())

``ALERTS`` is a file with alert rules, which Prometheus loads.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterable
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

from otpy.exporters.collector import METRICS, Metrics
from otpy.exporters.series import Series
from otpy.runtime._current import current, may_wait, shares_thread
from otpy.runtime.node import Node
from otpy.terms.errors import BadArgument

ALERTS = Path(__file__).with_name("alerts.yml")
Answer = Callable[[Any, Any, Any], Awaitable[None]]


class _OfNode(Collector):
    """Reads the figures of a node at each scrape."""

    def __init__(self, node: Node) -> None:
        self._metrics = Metrics(node)

    def collect(self) -> Iterable[Family]:
        if may_wait() and not shares_thread():
            self._metrics.read()
        else:  # reading pauses now and then, so that the processes of the node can run
            reader = threading.Thread(target=self._metrics.read, name="otpy-metrics")
            reader.start()
            reader.join()
        return [_family(name, series) for name, series in self._metrics.series.items()]


class _OfProgram(Collector):
    """The metrics in the client's own registry, such as its ``process_*``."""

    def collect(self) -> Iterable[Family]:
        return REGISTRY.collect()


class _Registry:
    """The registry of one node, created on first use."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._registry: CollectorRegistry | None = None

    def of(self, node: Node) -> CollectorRegistry:
        with self._lock:
            if self._registry is None:
                self._registry = CollectorRegistry()
                self._registry.register(_OfNode(node))
                self._registry.register(_OfProgram())
            return self._registry


def _family(name: str, series: Series) -> Family:
    metric = series.metric
    numbers, histograms = series.rows()
    if metric.kind == "histogram":
        family = HistogramMetricFamily(name, metric.help, labels=metric.labels)
        for labels, (counts, total) in histograms.items():
            buckets: list[tuple[str, float]] = []
            seen = 0
            for bound, count in zip((*metric.bounds, "+Inf"), counts, strict=True):
                seen += count
                buckets.append((str(bound), seen))
            family.add_metric(labels, buckets, total)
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
    """
    source = current().node if node is None else node
    return source.own(_Registry).of(source)


def page(node: Node | None, accept: str = "") -> tuple[bytes, str]:
    """Return the metrics of a node as text, and its content type; ``accept`` is the header.

    Before the node has started, these are only the metrics of the program.
    """
    encode, kind = choose_encoder(accept)
    return encode(REGISTRY if node is None else registry(node)), kind


def app(node: Node | None = None) -> Answer:
    """Return an ASGI application that answers with the metrics of a node.

    Without ``node`` it is the one that ``asgi.lifespan`` runs for the application around this one.
    """

    async def answer(scope: Any, receive: Any, send: Any) -> None:
        source = node or scope.get("state", {}).get("otpy_node")
        if source is None:
            raise BadArgument("metrics.app() is not below an asgi.lifespan; pass the node to it")
        headers = {name: value.decode("latin-1") for name, value in scope["headers"]}
        body, kind = await asyncio.to_thread(page, source, headers.get(b"accept", ""))
        response_headers = [
            (b"content-type", kind.encode()),
            (b"content-length", str(len(body)).encode()),
        ]
        await send({"type": "http.response.start", "status": 200, "headers": response_headers})
        await send({"type": "http.response.body", "body": body})

    return answer


__all__ = ["ALERTS", "METRICS", "app", "registry"]
