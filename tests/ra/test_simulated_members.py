"""Clusters from a specification in the simulator: under any fault, and in broken networks."""

from contextlib import suppress
from itertools import combinations

import pytest

from otpy import ra
from otpy.testing import ClusterSimulation, simulate
from tests.ra.machines import Counter, value

TIMINGS = ra.Timings(heartbeat=0.3, election=1.8)
FIVE = [f"{short}@sim" for short in "abcde"]


def starting(nodes):
    spec = ra.ClusterSpec("counter", Counter, nodes)
    return lambda: ra.start_link("data", timings=TIMINGS, clusters=[spec])


def answers(sim, node):
    with suppress(ra.RaftError):
        return sim.call(node, ra.process_command, "counter", 1).reply


def one_cluster_forms(sim):
    sim.let_faults_pass()
    sim.let_pass(15.0)
    assert [answers(sim, node) for node in sim.names] == [1, 2, 3]
    assert {sim.call(node, ra.consistent_query, "counter", value).value for node in sim.names} == {
        3
    }


@pytest.mark.search
@pytest.mark.parametrize("nodes", [3, FIVE[:3]], ids=["counted", "listed"])
def test_one_cluster_forms_whatever_goes_wrong_meanwhile(nodes):
    assert simulate(one_cluster_forms, seeds=4, start=starting(nodes), window=(0.0, 2.0)) >= 4


@pytest.mark.parametrize("shape", ["star", "ring"])
def test_a_majority_survives_the_prevention_of_overlapping_partitions(shape):
    sim = ClusterSimulation(1, FIVE, start=starting(FIVE))
    try:
        sim.let_pass(5.0)
        assert answers(sim, FIVE[0]) == 1
        for one, other in combinations(range(5), 2):
            if not (one == 0 if shape == "star" else other - one in (1, 4)):
                sim.partition([FIVE[one]], [FIVE[other]])
        sim.let_pass(40.0)
        assert any(answers(sim, node) for node in FIVE)
        kinds = {one["kind"] for one in sim.nodes[FIVE[0]].problems.current()}
        assert "overlapping_partition" in kinds
        if shape == "star":  # a node that was cut off takes the place of one that dies
            sim.kill(max(sim.nodes[FIVE[0]].peers))
            sim.let_pass(20.0)
            assert answers(sim, FIVE[0])
    finally:
        sim.close()
