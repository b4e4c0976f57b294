"""Elections: one process at a time leads, by names of the cluster or by an outside store.

Give an election, such as ``Postgres`` or ``Etcd``, to any child with
``supervisor.child_spec(child, election=...)``, or to a subclass of ``Leader``.

## Servers and credentials

- Each address of a host name counts as a server. When one fails, the next is asked. While the
  resolver is slow or unavailable, a name keeps the addresses that it had.
- A token or etcd's password that is a ``Path`` or a function is read again when the server refuses
  it, and a token also every 50 seconds. A function must return within a third of the ``ttl``.
- TLS files are read again when they change. A key must not have a password.
- A newline or byte-order mark around a URL or token is ignored.
- ``HTTPS_PROXY``, redirects, ``Retry-After``, kubeconfig files and their exec plugins are not
  supported. From outside a managed Kubernetes cluster, pass a function as ``token``.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from otpy.election._elector import LeaderChanged
from otpy.election._once import once
from otpy.election.behaviour import Election, Leader, call, leader, lease, resign
from otpy.election.consul import Consul
from otpy.election.etcd import Etcd
from otpy.election.kubernetes import KubernetesLease
from otpy.election.memory import Memory, MemoryServer
from otpy.election.mysql import MySQL
from otpy.election.names import Pg
from otpy.election.postgres import Postgres
from otpy.election.redis import Redis
from otpy.election.store import StoreElection
from otpy.global_._base_lease import Lease

# Elections in the folder of another subject, which is imported when they are first used.
_ELSEWHERE = {"BeamGlobal": "otpy.beam._election"}

if TYPE_CHECKING:
    from otpy.beam._election import BeamGlobal
else:

    def __getattr__(name):
        if name in _ELSEWHERE:
            return getattr(import_module(_ELSEWHERE[name]), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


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
    "lease",
    "once",
    "resign",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
