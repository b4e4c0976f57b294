"""The thread of the sockets delivers a broadcast only if that is quick and keeps the order."""

import threading
from functools import partial

import pytest

from otpy import PubSub, process, pubsub, start_node, supervisor, sys, task
from otpy.testing import eventually

THERE = "b@127.0.0.1"


@pytest.fixture
def nodes(tmp_path):
    start = partial(start_node, cookie="cookie of the tests", directory=tmp_path)
    with start("a@127.0.0.1") as here, start(THERE) as there:
        for node in (here, there):
            with node.attached():
                process.unlink(supervisor.start_link([(PubSub, {"name": "news"})]))
        eventually(lambda: THERE in here.peers)
        yield here, there


def broadcast(node, *pairs):
    with node.attached():
        for topic, message in pairs:
            pubsub.direct_broadcast(THERE, "news", topic, message)


def listener(topics, count):
    """Start a green task that returns so many messages."""
    is_ready = threading.Event()

    def listen():
        for topic in topics:
            pubsub.subscribe("news", topic)
        is_ready.set()
        return [process.receive(int, timeout=30) for _ in range(count)]

    started = task.async_(listen, green=True)
    assert is_ready.wait(30)
    return started


@pytest.mark.parametrize("others", [0, 50])
def test_only_many_subscribers_need_the_thread_of_the_server(nodes, monkeypatch, others):
    here, there = nodes
    threads = set()
    pass_on = there.delivery.pass_on

    def noting(*arguments):
        threads.add(threading.current_thread())
        pass_on(*arguments)

    monkeypatch.setattr(there.delivery, "pass_on", noting)
    with there.attached():
        pubsub.subscribe("news", "room")
        listeners = [listener(["room"], 20) for _ in range(others)]
        for number in range(20):
            broadcast(here, ("room", number))
            assert process.receive(int, timeout=30) == number
        task.await_many(listeners, 30)
    assert (threads == {there.kernel.thread}) == bool(others)


def test_a_small_broadcast_does_not_overtake_one_that_the_server_has(nodes):
    here, there = nodes
    with there.attached():
        both = listener(["crowd", "few"], 2)
        crowd = [listener(["crowd"], 1) for _ in range(20)]
        is_held = threading.Event()
        is_over = threading.Event()
        there.kernel.post(None, lambda: (is_held.set(), is_over.wait(30)))
        assert is_held.wait(30)
        me = process.self_pid()
        with here.attached():
            for number, topic in enumerate(["crowd", "few"]):
                pubsub.direct_broadcast(THERE, "news", topic, number)
                process.send(me, topic)
        process.receive(where=lambda message: message == "few", timeout=30)
        is_over.set()
        assert task.await_many([both, *crowd], 30)[0] == [0, 1]


def test_a_suspended_server_holds_all_broadcasts(nodes):
    here, there = nodes
    with there.attached():
        pubsub.subscribe("news", "room")
        sys.suspend("news")
        me = process.self_pid()
        with here.attached():
            pubsub.direct_broadcast(THERE, "news", "room", 1)
            process.send(me, 2)
        assert process.receive(int, timeout=30) == 2
        sys.resume("news")
        assert process.receive(int, timeout=30) == 1
