"""The observer inside another web application, under a real uvicorn."""

import asyncio
import http.client
import json
import threading
from contextlib import nullcontext

import pytest
import uvicorn

from otpy import start_node
from otpy.observer import _application as application
from otpy.observer import _pages as pages
from otpy.testing import eventually
from tests.observer import shop, web


@pytest.fixture
def serve():
    """Serve applications on free ports of this process."""
    running = []

    def start(app):
        config = uvicorn.Config(app, port=0, log_level="warning", lifespan="off")
        server = uvicorn.Server(config)
        thread = threading.Thread(target=server.run, daemon=True)
        thread.start()
        running.append((server, thread))
        eventually(lambda: server.started)
        return server.servers[0].sockets[0].getsockname()[1]

    yield start
    for server, thread in running:
        server.should_exit = True
        server.force_exit = True
        thread.join(20)


def request(port, path, role, method="GET", body=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    headers = {"role": role, "Content-Type": "application/json"}
    connection.request(method, path, body, headers)
    return connection.getresponse()


def first(answer):
    """The first data of a stream."""
    with answer:
        line = next(line for line in answer if line.startswith(b"data: "))
        return json.loads(line[6:])


def test_the_mounted_observer_takes_the_cookie_of_the_environment(serve, two, monkeypatch):
    monkeypatch.setenv("OTPY_COOKIE", two.cookie)
    port = serve(web.make(directory=two.directory))
    data = first(request(port, "/ops/live/cluster", "read"))
    assert {x["node"]: x["silent_since"] for x in data["nodes"]} == dict.fromkeys(two.nodes)


def test_obs_03_access_decides_what_a_visitor_may(serve, two):
    port = serve(web.make(cookie=two.cookie, directory=two.directory))
    assert request(port, "/ops/", "none").status == 403
    assert request(port, "/ops/live/cluster", "none").status == 403
    assert request(port, "/ops/processes", "read").status == 200
    data = first(request(port, "/ops/live/cluster", "read"))
    assert [one["node"] for one in data["nodes"]] == two.nodes
    assert data["allowed"] == []
    pid = two.call("a", shop.pid_of, "orders")
    order = json.dumps({"of": pid, "incarnation": data["nodes"][0]["incarnation"]})
    assert request(port, "/ops/act/stop", "read", "POST", order).status == 403
    assert request(port, "/ops/act/stop", "trace", "POST", order).status == 403
    assert request(port, "/ops/act/stop", "stop", "POST", order).status == 200
    eventually(lambda: two.call("a", shop.pid_of, "orders") != pid)
    assert "ada, in the web observer, stops" in two.logs("a")


def test_obs_03_a_member_shows_its_cluster_without_another_node(serve, two):
    options = {"cookie": two.cookie, "directory": two.directory}
    with start_node("web@127.0.0.1", **options) as node:
        port = serve(web.make(node=lambda: node))
        data = first(request(port, "/ops/live/cluster", "read"))
        assert [one["node"] for one in data["nodes"]] == [*two.nodes, "web@127.0.0.1"]


def test_obs_03_an_unknown_answer_of_access_lets_nobody_in(serve, two, caplog):
    port = serve(web.make(cookie=two.cookie, directory=two.directory))
    assert request(port, "/ops/", "admin").status == 500


def test_a_page_with_a_fault_says_so_and_the_others_go_on(serve, two, monkeypatch):
    monkeypatch.setitem(pages.PAGES, "cron", lambda looks, query, first: {}["missing"])
    port = serve(web.make(cookie=two.cookie, directory=two.directory))
    assert "page failed" in first(request(port, "/ops/live/cron", "read"))["error"]
    assert first(request(port, "/ops/live/names", "read"))["page"]["items"]


def test_obs_02_a_trace_shows_the_messages_of_a_process(serve, two):
    port = serve(web.make(cookie=two.cookie, directory=two.directory))
    pid = two.call("a", shop.pid_of, "orders")
    incarnation = first(request(port, "/ops/live/events", "read"))["nodes"][0]["incarnation"]
    path = f"/ops/live/trace?of={pid}&incarnation={incarnation}&match=gold"
    with request(port, path, "trace") as answer:
        eventually(lambda: f"traces {pid} ('orders')" in two.logs("a"))

        eventually(lambda: two.call("a", shop.is_traced, "orders"))
        two.call("a", shop.ask, "orders", "gold")
        line = next(line for line in answer if line.startswith(b"data: "))
        item = json.loads(line[6:])
        assert (item["kind"], item["message"]) == ("call", "'gold'")
    eventually(lambda: not two.call("a", shop.is_traced, "orders"))


def test_obs_02_a_trace_ends_though_its_page_closes_before_it_begins(monkeypatch):
    asked, go, closed = threading.Event(), threading.Event(), threading.Event()

    class Slow:
        def __init__(self, *_):
            asked.set()
            go.wait(60)

        def close(self):
            closed.set()

    async def visit():
        page = asyncio.ensure_future(anext(application._traced(nullcontext(), {}, "ada")))
        await asyncio.to_thread(asked.wait, 60)
        page.cancel()
        await asyncio.wait({page})

    monkeypatch.setattr(application.actions, "Trace", Slow)
    asyncio.run(visit())
    go.set()
    assert closed.wait(60)
