"""The threads that count as left behind by a test."""

from otpy import Node
from otpy.testing._leftovers import Threads


def test_a_pool_thread_counts_only_if_its_node_began_with_the_test():
    with Node("older@127.0.0.1") as older:
        threads = Threads()
        older.pool.submit(lambda: None)
        assert threads.left_behind() == []
        with Node("newer@127.0.0.1") as newer:
            newer.pool.submit(lambda: None)
            assert "otpy-blocking-newer@127.0.0.1" in threads.left_behind()[0]
