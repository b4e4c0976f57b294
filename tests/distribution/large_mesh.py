"""Large simulated meshes, and the bytes that their nodes send."""

from collections import Counter
from contextlib import closing, contextmanager
from unittest import mock

from otpy._distribution.memory import MemoryTransport
from otpy.testing import ClusterSimulation


def names(count):
    """Return names as long as those of pods."""
    return tuple(f"app@10.42.0.{10 + number}" for number in range(count))


@contextmanager
def traffic():
    """Count the bytes of the frames that arrive, by their kind."""
    sizes, arrived = Counter(), MemoryTransport.arrived

    def counted(self, link, data):
        sizes[chr(data[0])] += len(data)
        arrived(self, link, data)

    with mock.patch.object(MemoryTransport, "arrived", counted):
        yield sizes


def bytes_for_a_death(count):
    """Return how many bytes the nodes send in the second after one of them is killed."""
    with closing(ClusterSimulation(1, names(count))) as sim:
        sim.let_pass(0.5)
        assert sim.meshed()
        with traffic() as sizes:
            sim.kill(sim.names[-1])
            sim.let_pass(1.0)
        assert {len(sim.meshes[name].nodes()) for name in sim.names[:-1]} == {count - 2}
    return sizes.total()
