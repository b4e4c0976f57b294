"""Trackers of several nodes, whose users come and go while the network fails, agree in the end."""

import random

import pytest

from otpy._crdt._machines.replicated_map import ReplicatedMap
from otpy.presence._machine import ABSENCE_GRACE, ABSENCE_TIMEOUT, Presences
from otpy.terms.pid import Pid

TOPICS, KEYS = ("x", "y"), ("ann", "bob", 1)


class Node:
    """A node with a tracker."""

    def __init__(self, number, incarnation=0):
        self.pid = Pid(1000 + incarnation, f"{'abc'[number]}@test", number, 0)
        self.presences = Presences(ReplicatedMap(self.pid))
        self.presences.everything()  # as if ``handle_diff`` were called
        self.reported = set()
        self.processes = 0

    def new_pid(self):
        self.processes += 1
        return Pid(self.pid.started, self.pid.node, self.pid.bits, self.processes)

    def act(self, dice):
        """Let a process join, change its metadata, leave or end."""
        presences, topic, key = self.presences, dice.choice(TOPICS), dice.choice(KEYS)
        pid = dice.choice([*presences.held, self.new_pid()])
        row = presences.row(pid, topic, key)
        match dice.randrange(4):
            case 0 | 1 if row is None:
                assert presences.track(pid, topic, key, object())
            case 0 | 1:
                assert not presences.track(pid, topic, key, object())
                assert presences.update(row, topic, key, object())
            case 2:
                presences.untrack(pid, topic, key)
            case _:
                presences.pid_down(pid)

    def learn(self, other):
        """Receive what this node lacks."""
        changes = other.presences.map.changes_since(self.presences.map.vector)
        if changes is not None:
            list(self.presences.changed(self.presences.map.receive(changes) or ()))

    def look(self, nodes, now):
        others = [node.pid for node in nodes if node is not self]
        list(self.presences.refresh(others, now))

    def visible(self):
        """Return the entries that are listed, and check that they are those that were reported."""
        for diff in self.presences.take_diffs():
            for topic, (joins, leaves) in diff.items():
                left = {(topic, key, meta) for key, meta in leaves}
                assert left <= self.reported
                self.reported = (self.reported - left) | {(topic, key, meta) for key, meta in joins}
        listed = {
            (topic, key, meta)
            for topic, keys in self.presences.topics.items()
            for key, metas in keys.items()
            for meta in metas.values()
        }
        assert listed == self.reported
        return listed

    def own(self):
        """Return the entries of this node's processes."""
        presences = self.presences
        return {
            (topic, key, row[1])
            for pid in presences.held
            for topic in TOPICS
            for key in KEYS
            if (row := presences.row(pid, topic, key)) is not None
        }


def everyone(nodes):
    return set().union(*(node.own() for node in nodes))


def settle(nodes, now):
    """Exchange changes until nobody lacks any."""
    for _ in range(4):
        for node in nodes:
            for other in nodes:
                node.learn(other)
    for node in nodes:
        node.look(nodes, now)


@pytest.mark.parametrize("seed", range(300))
def test_pres_06_10_all_trackers_agree_after_any_history(seed):
    dice = random.Random(seed)
    nodes, now = [Node(0), Node(1), Node(2)], 0.0
    for _ in range(60):
        now += dice.choice((0.1, 2 * ABSENCE_GRACE))
        node, other = dice.sample(nodes, 2)
        match dice.randrange(12):
            case 0:  # it is killed, and starts again
                nodes[nodes.index(node)] = Node("abc".index(node.pid.node[0]), int(now * 10) + 1)
            case 1:
                node.look([other], now)  # a split
            case 2:
                node.presences.node_ended(other.pid.node)  # perhaps it has not
            case 3:
                node.presences.forget(now + dice.choice((0, 1000)))
            case 4:  # its tracker stops in order, and starts again
                node.presences.withdraw()
                other.learn(node)
                node.presences.restore()
            case 5 | 6:
                node.learn(other)
            case 7:
                node.look(nodes, now)
            case _:
                node.act(dice)
        assert node.own() <= node.visible() or node not in nodes
    settle(nodes, now)
    for node in nodes:
        assert node.visible() == everyone(nodes)


def test_pres_06_the_users_of_a_node_that_was_given_up_return_with_it():
    a, b = nodes = [Node(0), Node(1)]
    b.presences.track(b.new_pid(), "x", "ann", 1)
    settle(nodes, 0.0)
    for now in (1.0, 1.0 + ABSENCE_GRACE):
        a.look([a], now)
    a.presences.forget(2.0 + ABSENCE_TIMEOUT)
    assert not any(map(a.presences.map.versions, a.presences.map.entries))
    settle(nodes, 3.0 + ABSENCE_TIMEOUT)
    assert a.visible() == b.visible() == everyone(nodes) == {("x", "ann", 1)}


def test_exb_07_a_silent_node_has_a_grace_period_and_one_that_ended_has_none():
    a, b, c = nodes = [Node(0), Node(1), Node(2)]
    for node in nodes:
        node.presences.track(node.new_pid(), "x", "ann", node)
    settle(nodes, 0.0)
    c.presences.node_ended(b.pid.node)
    a.look([a], 1.0)
    c.look([c], 1.0)
    assert a.visible() == everyone(nodes)
    assert c.visible() == everyone([a, c])
    a.look([a], 1.0 + ABSENCE_GRACE)
    assert a.visible() == everyone([a])
    # Both were only out of reach. The next time they have the whole grace period again.
    for node in (a, c):
        node.presences.node_up(b.pid.creation)
        node.look(nodes, 10.0)
        node.look([node], 11.0)
        node.look([node], 10.9 + ABSENCE_GRACE)
        assert node.visible() == everyone(nodes)


def test_pres_10_a_new_incarnation_of_a_node_replaces_the_old_one_at_once():
    a, b = nodes = [Node(0), Node(1)]
    b.presences.track(b.new_pid(), "x", "ann", 1)
    settle(nodes, 0.0)
    again = Node(1, 1)
    a.look([a], 1.0)
    assert a.visible() == everyone([b])
    a.presences.node_up(again.pid.creation)
    a.look([a], 1.0)
    assert a.visible() == set()
