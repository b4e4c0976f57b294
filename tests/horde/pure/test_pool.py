"""The places and queues of a node under random events."""

from collections import Counter
from math import inf
from random import Random

import pytest

from otpy.horde._tasks._machines.pool import Need, Pool, Wait, waits_of

NEEDS = Need("mail", inf), Need("query", 2), Need("report", 1)
SIZE = 4


class Key(bytes):
    is_starting = False


class Node:
    """Keys that use a pool as their processes do. Each key is its own waiter."""

    def __init__(self):
        self.pool = Pool(SIZE, Counter())
        self.tasks = {}
        self.runs = []
        self.notified = []

    def look(self, key):
        self.pool.leave(key)
        left = []
        for need, at in self.tasks[key]:
            if self.pool.take(need, 1):
                self.runs.append(need)
            else:
                left.append((need, at))
        self.tasks[key] = left
        for wait in waits_of(left):
            self.pool.wait(key, key, wait, 0.0)

    def offer(self):
        self.notified += self.pool.offer()
        assert len(self.runs) <= SIZE
        assert all(self.runs.count(need) <= need.limit for need in NEEDS)
        if not self.notified and len(self.runs) < SIZE:  # no place is wasted
            waiting = {need for tasks in self.tasks.values() for need, _ in tasks}
            assert all(self.runs.count(need) == need.limit for need in waiting)


@pytest.mark.parametrize("seed", range(10))
def test_the_limits_hold_and_every_task_runs(seed):
    random = Random(seed)
    node = Node()
    for step in range(3_000):
        match random.choice(["add", "end", "end", "look", "look", "tick"]):
            case "add" if step < 1_000:
                key = Key([random.randrange(8)])
                node.tasks.setdefault(key, []).extend((x, step) for x in random.choices(NEEDS, k=2))
                node.look(key)
            case "end" if node.runs:
                node.pool.free(node.runs.pop(random.randrange(len(node.runs))).name, 1, 1)
            case "look" if node.notified:
                node.look(node.notified.pop(random.randrange(len(node.notified))))
            case "tick":
                node.pool.tick()
        node.offer()
    pool = node.pool
    assert not any(node.tasks.values())
    assert not any([pool.taken, pool.used, pool.queues, pool.tickets, pool.offered])


def test_a_busy_key_does_not_fill_a_queue_that_stands_still():
    pool = Pool(0, Counter())
    for _ in range(100):
        pool.leave(b"ann")
        pool.wait(b"ann", b"ann", Wait(NEEDS[0], 0.0, 1), 0.0)
    assert len(pool.queues["mail"].heap) + len(pool.turns) < 5
