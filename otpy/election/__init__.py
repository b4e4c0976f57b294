"""Elections, which choose one process among several nodes to do a job.

Give an election, such as ``Postgres`` or ``Etcd``, to any child with
``supervisor.child_spec(child, election=...)``, or to a subclass of ``Leader``. The processes that
compete are the *candidates*, the winner is the *leader*, and the time for which it leads is its
*term*. Either your nodes decide among themselves, or an outside *store* does, such as your
database.

## Servers and credentials

These rules apply when otpy connects to a store:

- If a host name has several addresses, each address counts as a server, and otpy tries the next
  when one fails. While DNS is slow or unavailable, otpy uses the last known addresses.
- You can give an access token or etcd's password as a ``Path`` or a function. otpy then reads the
  value again whenever the server refuses it, and reads a token every 50 seconds as well. Your
  function must return within a third of the ``ttl``.
- TLS files are read again when they change. The private key must not have a password.
- A newline or byte-order mark around a URL or token is ignored.
- ``HTTPS_PROXY``, redirects, ``Retry-After``, kubeconfig files and their exec plugins are not
  supported. To reach a managed Kubernetes cluster from outside, pass a function as ``token``.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from otpy.election._elector import LeaderChanged
from otpy.election._fence.api import fence
from otpy.election._in_database import in_database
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
from otpy.terms.errors import LeaseLost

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
    "LeaseLost",
    "Memory",
    "MemoryServer",
    "MySQL",
    "Pg",
    "Postgres",
    "Redis",
    "StoreElection",
    "call",
    "fence",
    "in_database",
    "leader",
    "lease",
    "once",
    "resign",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
