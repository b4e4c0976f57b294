"""Two simulated nodes."""

from otpy._simulation.cluster import ClusterSimulation

A, B = "a@sim", "b@sim"


def two_nodes(seed: int) -> ClusterSimulation:
    sim = ClusterSimulation(seed, (A, B))
    sim.wait(lambda: sim.meshes[A].nodes() == [B] and sim.meshes[B].nodes() == [A])
    return sim
