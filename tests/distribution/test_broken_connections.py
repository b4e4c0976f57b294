"""Two nodes in memory whose connections break, under many seeds for the delays of frames."""

import random

import pytest

from otpy._distribution.memory import Network
from otpy._distribution.start import start_mesh
from otpy._simulation.scheduler import VirtualClock
from tests.distribution.fakes import FakeNode

A, B = "a@127.0.0.1", "b@127.0.0.1"
LONGEST_DELAY = 0.02  # seconds that a frame takes


class Pair:
    """Two connected nodes with a virtual clock."""

    def __init__(self, seed):
        self.dice = random.Random(seed)
        self.clock = VirtualClock()
        self.network = Network(self.clock, lambda: self.dice.uniform(0.0, LONGEST_DELAY))
        self.nodes = [self.start(name, bits) for bits, name in enumerate((A, B))]
        self.let_pass(2.0)
        assert self.sessions() == [[B], [A]]

    def start(self, name, bits):
        node = FakeNode(name, bits)
        node.clock, node.simulated, node.entropy = self.clock, True, self.dice
        start_mesh(node, network=self.network)
        return node

    def let_pass(self, seconds):
        until = self.clock.time + seconds
        while self.network.heap[0][0] <= until:
            self.clock.time = max(self.clock.time, self.network.heap[0][0])
            self.network.fire(self.clock.time)
        self.clock.time = until

    def sessions(self):
        return [node.router.nodes() for node in self.nodes]


@pytest.mark.parametrize("seeds", [range(start, start + 50) for start in range(0, 200, 50)])
def test_two_nodes_whose_connections_break_at_once_soon_have_a_lasting_session(seeds):
    for seed in seeds:
        pair = Pair(seed)
        pair.network.break_connection(A, B)
        pair.let_pass(pair.dice.uniform(0.0, LONGEST_DELAY))
        pair.network.break_connection(B, A)
        pair.let_pass(3.0)
        begun = [node.got("up") for node in pair.nodes]
        pair.let_pass(3.0)
        assert pair.sessions() == [[B], [A]], seed
        assert [node.got("up") for node in pair.nodes] == begun, seed
