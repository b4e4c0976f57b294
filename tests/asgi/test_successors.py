"""Which new workers a stopping worker waits for."""

import asyncio
import threading

import pytest

from otpy import (
    GenServer,
    Node,
    NodeStopped,
    Reply,
    _host,
    asgi,
    horde,
    process,
    start_node,
    supervisor,
)
from otpy._runtime.ports import SystemClock
from otpy.discovery import LocalDirectory
from otpy.testing import eventually
from otpy.wsgi._tree import Plan, Tree

WAIT = 60.0


class Cart(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(request)


@pytest.fixture
def workers(tmp_path, monkeypatch):
    """Return two connected nodes, of which the second belongs to a younger worker."""
    monkeypatch.setattr(_host, "siblings", lambda since: {2})
    monkeypatch.setattr(_host, "is_running", lambda pid: True)

    def start(pid):
        options = {"cookie": "c" * 32, "discovery": [LocalDirectory(tmp_path / "nodes")]}
        return start_node(f"web-{pid}@127.0.0.1", net_ticktime=WAIT, **options)

    with start(1) as old, start(2) as new:
        eventually(old.router.nodes, WAIT)
        yield old, new


def leaving(node):
    """Return a function that says whether a worker which leaves now still waits."""
    host = _host.WebHost(WAIT, asgi.LOG)
    host.leave(node)
    return lambda: host.expects_successor(node)


def test_a_recycled_worker_does_not_wait_for_one_that_has_joined_already(workers):
    waits = leaving(workers[0])
    assert not waits()


def test_a_worker_waits_until_the_new_one_can_take_the_children_of_its_horde(workers):
    old, new = workers
    with old.attached():
        supervisor.start_link([horde.child_spec(name="carts")])
        horde.call("carts", (Cart, "ann"), "tea", WAIT)
        waits = leaving(old)
        assert waits()
        with new.attached():
            supervisor.start_link([horde.child_spec(name="carts")])
            eventually(lambda: not waits(), WAIT)


def test_a_worker_whose_tree_has_not_started_does_not_wait_for_an_older_one(workers, monkeypatch):
    older = SystemClock.boottime() - 1
    monkeypatch.setattr(_host, "siblings", lambda since: {3} if since < older else set())
    waits = leaving(workers[0])
    assert not waits()


def during_the_wait(monkeypatch, event):
    """Let a stopping worker wait for one poll, before which ``event(host, node)`` happens."""

    def expects_successor(host, node):
        monkeypatch.undo()
        event(host, node)
        return True

    monkeypatch.setattr(_host.WebHost, "expects_successor", expects_successor)


def test_the_tree_stops_if_the_process_of_the_block_dies_during_the_wait(monkeypatch):
    async def block(node):
        async with asgi.running([Cart], node=node, name="top", shutdown=WAIT):
            me = process.self_pid()
            during_the_wait(monkeypatch, lambda *_: process.exit(me, "boom"))

    with Node() as node:
        asyncio.run(block(node))
        assert node.names.whereis("top") is None


def test_a_node_that_stops_during_the_wait_is_an_ordinary_error(monkeypatch):
    async def block():
        async with asgi.running([Cart], shutdown=WAIT, on_end=print):
            pass

    def halt(host, node):
        node.halt("halted")
        node.wait(WAIT)

    during_the_wait(monkeypatch, halt)
    with pytest.raises(NodeStopped):
        asyncio.run(block())


def test_a_tree_that_ends_during_the_wait_leaves_the_node_its_time(monkeypatch):
    def end_tree(host, node):
        supervisor.stop(host.top)
        eventually(lambda: host.top is None, WAIT)

    with Node() as node:
        tree = Tree(Plan([Cart], None, WAIT, 10 * WAIT), node, tried := threading.Event(), 0.0)
        tree.start()
        assert tried.wait(WAIT)
        during_the_wait(monkeypatch, end_tree)
        tree.stop()
        assert tree.time_left() > WAIT
