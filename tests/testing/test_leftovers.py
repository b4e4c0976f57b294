"""The threads that count as left behind by a test."""

import queue
import threading
from contextlib import contextmanager

import pytest

from otpy import Node
from otpy._runtime.logger import LOG_THREAD
from otpy.testing._leftovers import Threads


def test_a_pool_thread_counts_only_if_its_node_began_with_the_test():
    with Node("older@127.0.0.1") as older:
        threads = Threads()
        older.pool.submit(lambda: None)
        assert threads.left_behind() == []
        with Node("newer@127.0.0.1") as newer:
            newer.pool.submit(lambda: None)
            assert "otpy-blocking-newer@127.0.0.1" in threads.left_behind()[0]


@contextmanager
def slow_handler(handler_thread):
    go = threading.Event()
    handler_thread._put(go.wait)
    try:
        yield
    finally:
        go.set()


@pytest.mark.parametrize("kind", ["log", "telemetry"])
def test_a_thread_that_calls_handlers_for_an_older_node_does_not_count(kind):
    with Node("older@127.0.0.1") as older:
        handler_thread = LOG_THREAD if kind == "log" else older.events.handler_thread
        handler_thread.leave(5)
        threads = Threads()
        with slow_handler(handler_thread):
            assert threads.left_behind() == []


def test_a_thread_that_frees_objects_for_an_older_node_does_not_count():
    with Node("older@127.0.0.1") as older:
        older.disposal.idle_timeout = 600
        threads = Threads()
        older.disposal.free([])
        assert threads.left_behind() == []


class QueueWithoutTimeout(queue.SimpleQueue):
    """A queue that keeps its thread from ending just because it is idle."""

    def get(self, block=True, timeout=None):
        return super().get(block)


def test_a_handler_that_outlasts_the_stop_of_its_node_counts_only_while_it_runs():
    threads = Threads()
    node = Node("newer@127.0.0.1")
    node.events.handler_thread._calls = QueueWithoutTimeout()
    with slow_handler(node.events.handler_thread):
        with node:
            pass
        assert "otpy-telemetry-newer@127.0.0.1" in threads.left_behind()[0]
    assert threads.left_behind() == []
