"""The test kit: a pytest plugin, assertions, clusters, drills and simulations."""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from otpy._system.frozen_time import dir_hidden_from_freezes
from otpy.testing._submodules import offer_submodules

if TYPE_CHECKING:
    from otpy.simulation.cluster import ClusterSimulation
    from otpy.simulation.disk import Disk, disk
    from otpy.simulation.scheduler import Simulation
    from otpy.simulation.search import SimulationFailed, simulate
    from otpy.testing.assertions import (
        assert_receive,
        assert_received,
        catch_exit,
        eventually,
        refute_receive,
        refute_received,
    )
    from otpy.testing.cluster import Cluster, ClusterFailed
    from otpy.testing.determinism import assert_deterministic
    from otpy.testing.drill import Drill, DrillStore
    from otpy.testing.logs import Reports, capture_log, with_log
    from otpy.testing.proxy import Proxy
    from otpy.testing.records import record, recording
    from otpy.testing.tally import DrillFailed, Tally
    from otpy.testing.witness import Clients, Work

__all__ = [
    "Clients",
    "Cluster",
    "ClusterFailed",
    "ClusterSimulation",
    "Disk",
    "Drill",
    "DrillFailed",
    "DrillStore",
    "Proxy",
    "Reports",
    "Simulation",
    "SimulationFailed",
    "Tally",
    "Work",
    "assert_deterministic",
    "assert_receive",
    "assert_received",
    "capture_log",
    "catch_exit",
    "disk",
    "eventually",
    "record",
    "recording",
    "refute_receive",
    "refute_received",
    "simulate",
    "with_log",
]


_LAZY = {
    "Clients": "otpy.testing.witness",
    "Cluster": "otpy.testing.cluster",
    "ClusterFailed": "otpy.testing.cluster",
    "ClusterSimulation": "otpy.simulation.cluster",
    "Disk": "otpy.simulation.disk",
    "Drill": "otpy.testing.drill",
    "DrillFailed": "otpy.testing.tally",
    "DrillStore": "otpy.testing.drill",
    "Proxy": "otpy.testing.proxy",
    "Reports": "otpy.testing.logs",
    "Simulation": "otpy.simulation.scheduler",
    "SimulationFailed": "otpy.simulation.search",
    "Tally": "otpy.testing.tally",
    "Work": "otpy.testing.witness",
    "assert_deterministic": "otpy.testing.determinism",
    "assert_receive": "otpy.testing.assertions",
    "assert_received": "otpy.testing.assertions",
    "capture_log": "otpy.testing.logs",
    "catch_exit": "otpy.testing.assertions",
    "disk": "otpy.simulation.disk",
    "eventually": "otpy.testing.assertions",
    "record": "otpy.testing.records",
    "recording": "otpy.testing.records",
    "refute_receive": "otpy.testing.assertions",
    "refute_received": "otpy.testing.assertions",
    "simulate": "otpy.simulation.search",
    "with_log": "otpy.testing.logs",
}
_SUBMODULES = ("assertions", "logs", "records")  # up to 0.7 these needed no import of their own

offer_submodules()


def __getattr__(name: str) -> Any:
    # These are imported on first use, because every run of pytest imports this package and most
    # tests need none of them.
    if name in _SUBMODULES:
        return import_module(f"{__name__}.{name}")
    if name not in _LAZY:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_LAZY[name]), name)


__dir__ = dir_hidden_from_freezes(__all__)
