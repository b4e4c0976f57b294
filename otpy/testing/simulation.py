"""The public import path of ``ClusterSimulation``, which is defined in ``otpy.simulation``."""

from otpy.simulation.cluster import ClusterSimulation

__all__ = ["ClusterSimulation"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
