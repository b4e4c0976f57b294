"""The public import path of ``ClusterSimulation``, which is defined in ``otpy.simulation``."""

from otpy.simulation.cluster import ClusterSimulation

__all__ = ["ClusterSimulation"]


def __dir__() -> list[str]:
    return __all__
