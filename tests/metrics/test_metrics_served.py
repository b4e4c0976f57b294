"""Where the metrics are served: by a web application, and by ``otpy run --ops``."""

import threading
from contextlib import contextmanager

import pytest
import uvicorn
from fastapi import FastAPI

from otpy import asgi, metrics
from otpy.testing import eventually
from otpy.tools.run.health import Health, serve
from tests.metrics.scraping import get


@contextmanager
def served(app):
    """Serve an application; yields its address."""
    server = uvicorn.Server(uvicorn.Config(app, port=0, log_level="warning"))
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        eventually(lambda: server.started)
        yield f"http://127.0.0.1:{server.servers[0].sockets[0].getsockname()[1]}"
    finally:
        server.should_exit = True
        thread.join()


@pytest.mark.linux
def test_a_web_application_serves_its_node_with_one_line():
    app = FastAPI(lifespan=asgi.lifespan([], strategy="one_for_one"))
    app.mount("/metrics", metrics.app())
    with served(app) as address:
        text, kind = get(f"{address}/metrics")
        assert "otpy_ready 1.0" in text
        assert "process_cpu_seconds_total" in text
        assert kind.startswith("text/plain")
        text, kind = get(f"{address}/metrics", Accept="application/openmetrics-text")
        assert text.endswith("# EOF\n")
        assert kind.startswith("application/openmetrics-text")


def test_an_application_without_a_lifespan_of_otpy_needs_the_node(node):
    app = FastAPI()
    app.mount("/metrics", metrics.app(node))
    with served(app) as address:
        assert "otpy_ready 1.0" in get(f"{address}/metrics")[0]


class Line:
    """Is no service."""

    service, watchdog = False, None

    def notify(self, *states):
        """Nobody hears it."""


@pytest.fixture
def health():
    state = Health(Line(), 1)
    server = serve(("127.0.0.1", 0), state)
    yield state, f"http://127.0.0.1:{server.server_address[1]}/metrics"
    server.shutdown()
    server.server_close()


def test_met_01_otpy_run_counts_from_the_start_of_the_node(health, node):
    state, address = health
    text, _ = get(address)
    assert "python_info" in text
    assert "otpy_info" not in text
    state.begin(node)
    node.events.emit("supervisor_gave_up", supervisor="shop")
    assert 'otpy_supervisor_gave_up_total{supervisor="shop"} 1.0' in get(address)[0]
