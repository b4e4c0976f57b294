"""A second import path of ``ClusterSimulation``, which ``otpy.testing`` also exports."""

from otpy._simulation.cluster import ClusterSimulation

__all__ = ["ClusterSimulation"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
