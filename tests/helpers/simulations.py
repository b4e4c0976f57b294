"""Simulated clusters of any size that end with their test."""

import pytest

from otpy import StartError, process, supervisor
from otpy.testing import ClusterSimulation


def node_names(size):
    return tuple(f"{letter}@sim" for letter in "abcdefg"[:size])


def halves(names):
    return names[: len(names) // 2], names[len(names) // 2 :]


def problems(sim, node):
    """Return the texts of a node's problems by their kinds."""
    return {one["kind"]: one["text"] for one in sim.nodes[node].problems.current()}


@pytest.fixture
def simulated():
    """``simulated(size, start, **options)`` returns a cluster whose nodes have met."""
    made = []

    def make(size, start=None, **options):
        made.append(sim := ClusterSimulation(1, node_names(size), start=start, **options))
        sim.wait(sim.meshed)
        return sim

    yield make
    for sim in made:
        sim.close()


def begin(sim, node, *children, name="tree", **flags):
    """Start a tree without waiting for it; the list gets its pid or the reason of its failure."""
    outcome = []

    def run():
        process.flag(trap_exit=True)
        try:
            outcome.append(supervisor.start_link(list(children), name=name, **flags))
        except StartError as error:
            outcome.append(error.reason)
        process.sleep(float("inf"))

    sim.call(node, process.spawn, run)
    sim.let_pass(0.5)
    return outcome


def in_parts(count, parts):
    """Divide a search into cases, each with its ``seeds``, so that a run takes as many as fit."""
    shares = [range(first, count, parts) for first in range(min(count, parts))]
    return pytest.mark.parametrize("seeds", shares, ids=lambda seeds: f"part{seeds.start}")


def small_and_full(name, small, full):
    """Give a test a small case for every run, and a large one for the full run."""
    return pytest.mark.parametrize(name, [small, pytest.param(full, marks=pytest.mark.full_run)])
