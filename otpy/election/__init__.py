"""Elections: one process at a time leads, by names of the cluster or by an outside store.

``Leader`` (``behaviour.py``) is the behaviour. What it needs from a store is in ``store.py``.
"""

from otpy.election._elector import LeaderChanged, Lease
from otpy.election.beam import BeamGlobal
from otpy.election.behaviour import Election, Leader, call, leader, resign
from otpy.election.consul import Consul
from otpy.election.etcd import Etcd
from otpy.election.kubernetes import KubernetesLease
from otpy.election.memory import Memory, MemoryServer
from otpy.election.mysql import MySQL
from otpy.election.names import Pg
from otpy.election.postgres import Postgres
from otpy.election.redis import Redis
from otpy.election.store import StoreElection

__all__ = [
    "BeamGlobal",
    "Consul",
    "Election",
    "Etcd",
    "KubernetesLease",
    "Leader",
    "LeaderChanged",
    "Lease",
    "Memory",
    "MemoryServer",
    "MySQL",
    "Pg",
    "Postgres",
    "Redis",
    "StoreElection",
    "call",
    "leader",
    "resign",
]
