"""A simulated cluster whose carts are the processes of keys."""

import logging
from functools import partial

import pytest

from otpy import CallExit, horde, process
from otpy._crdt._machines.exchange import MANY_KEYS
from otpy.horde._key.horde import find
from otpy.testing import ClusterSimulation
from tests.horde.carts import Cart, Store, start

A, B, C = NODES = ("a@sim", "b@sim", "c@sim")


class Shop:
    """A simulated cluster with the horde "carts"; requests go to one class."""

    def __init__(self, cls, seed, **options):
        self.cls = cls
        self.sim = ClusterSimulation(seed, NODES, start=partial(start, **options))
        self.sim.wait(self.sim.meshed)
        self.sim.let_pass(0.5)

    def call(self, node, request, key="ann", timeout=30.0):
        return self.sim.call(node, horde.call, "carts", (self.cls, key), request, timeout)

    def cast(self, node, *requests, key="ann"):
        self.sim.call(node, lambda: [horde.cast("carts", (self.cls, key), x) for x in requests])

    def begin(self, node, request, key="ann", timeout=30.0):
        """Begin a call; return the list that gets its reply or its error."""
        outcome = []

        def call():
            try:
                outcome.append(horde.call("carts", (self.cls, key), request, timeout))
            except CallExit as error:
                outcome.append(error)

        self.sim.call(node, process.spawn, call)
        return outcome

    def outcome(self, begun):
        self.sim.wait(lambda: begun)
        return begun[0]

    def places(self, key="ann"):
        """Return the node of a key's process, and then the other nodes."""
        home = self.call(A, "pid", key).node
        return home, *(node for node in NODES if node != home)

    def stop_node(self, node):
        """Begin to stop a node gracefully."""
        self.sim.nodes[node].halt("normal", 8.0)

    def problems(self):
        return [one["kind"] for node in self.sim.nodes.values() for one in node.problems.current()]


@pytest.fixture
def shop():
    made = []

    def make(cls=Cart, seed=1, **options):
        made.append(Shop(cls, seed, **options))
        return made[-1]

    Store.reset()
    yield make
    for one in made:
        one.sim.close()


def enlarge_map(sim):
    """Make the horde's replicated map large, at a fraction of the cost of so many running keys."""
    replicated = find(sim.nodes[A], "carts").replica.map
    for number in range(MANY_KEYS + 1):
        replicated.put(("filler", number), True)
    sim.let_pass(1.0)  # until the next tick has sent the changes


def errors(caplog):
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.ERROR]
