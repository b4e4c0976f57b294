"""The fixtures that the tests of this folder get without an import."""

from tests.helpers.loaded_nodes import otpy_fork_server
from tests.helpers.simulations import simulated
from tests.ra.clusters import cluster, no_repeats, nodes
from tests.ra.simulated_counters import counters

__all__ = ["cluster", "counters", "no_repeats", "nodes", "otpy_fork_server", "simulated"]
