"""The places and queues of a node under random events."""

from collections import Counter
from math import inf
from random import Random

import pytest

from otpy.horde._tasks._machines.pool import Need, Pool, Wait, waits_of
from tests.helpers.work import counted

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
    assert len(pool.queues["mail"].line) + len(pool.queues["mail"].ages) + len(pool.turns) < 8


def queued(tasks):
    """Return a node whose places are taken, and whose keys wait with these tasks."""
    node = Node()
    for key, own in {b"first": [(NEEDS[0], 0)] * SIZE, **tasks}.items():
        node.tasks[Key(key)] = own
        node.look(Key(key))
    return node


def serve(node, places=1):
    """End some runs, and return the keys that get their places."""
    for _ in range(places):
        node.pool.free(node.runs.pop().name, 1, 1)
    keys = node.pool.offer()
    for key in keys:
        node.look(key)
    return keys


def test_a_key_gains_nothing_from_using_many_functions():
    many = [(Need(f"function {n}", inf), 1) for n in range(50)]
    node = queued({b"noisy": many, b"quiet": [(NEEDS[0], 2)] * 5})
    turns = [key for _ in range(10) for key in serve(node)]
    assert turns == [b"noisy", b"quiet"] * 5


def test_places_that_are_freed_together_go_to_different_keys():
    node = queued({bytes([n]): [(NEEDS[0], n)] * 9 for n in range(3)})
    assert serve(node, 3) == [bytes([n]) for n in range(3)]


def test_a_turn_does_not_change_the_age_of_the_backlog():
    node = queued({b"old": [(NEEDS[0], 1)] * 2, b"new": [(NEEDS[0], 2)] * 5})
    ages = []
    for _ in range(3):
        serve(node)
        ages.append(node.pool.queues["mail"].oldest())
    assert ages == [1, 1, 2]


def test_a_turn_costs_no_more_in_a_longer_queue():
    def cost(keys):
        node = queued({b"%d" % n: [(NEEDS[0], n)] * 3 for n in range(keys)})
        with counted() as work:
            for _ in range(2 * keys):
                serve(node)
        return work.steps / keys

    assert cost(2000) < 1.2 * cost(20)
