"""The environment variables for ``cluster=``, and the interface that ``otpy/_joining`` implements.

With that option each node has a key pair of its own. Its public key is part of its address,
``tcp://host:port#key``, so every frame that names a node carries the key, too.
"""

import os
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from threading import Event
from typing import TYPE_CHECKING, Any, Protocol

from otpy._distribution.strategies import Finding
from otpy.terms.defaults import NO_CLUSTER_IN_TESTS
from otpy.terms.errors import BadArgument, NodeError
from otpy.terms.secrets import trimmed

if TYPE_CHECKING:
    from otpy._distribution.mesh import Mesh

CLUSTER_VARIABLE, NAME_VARIABLE, HOST_VARIABLE = "OTPY_CLUSTER", "OTPY_CLUSTER_NAME", "OTPY_HOST"
# The code that starts a node can set this event to cancel the node's wait for the database.
STOP_ASKED: ContextVar[Event | None] = ContextVar("otpy_stop_asked", default=None)
KEY_REFUSED = (
    "that node does not know this one's key; it uses another database, or cannot read its table "
    "otpy_nodes"
)


class NoDatabase(NodeError):
    """The database of ``cluster=`` cannot be used."""


class Listing(Finding, Protocol):
    """The discovery of a mesh whose nodes list themselves in a database."""

    mesh: "Mesh"
    secret: bytes
    key: str  # the public key, in hex
    is_starting: bool  # true until ``meet`` returns

    def meet(self, seconds: float) -> None:
        """Publish this node's row, and wait for the other listed nodes. Raises ``NodeError``."""

    def admits(self, key: str) -> bool:
        """Return whether the node with this key may connect. Runs on the I/O thread."""
        ...

    def check_key(self, key: str, answer: Callable[[str | None], None]) -> None:
        """Decide whether a key may connect, and call ``answer`` on the I/O thread, now or soon.

        ``answer`` gets None if the key is admitted, and otherwise the reason for the refusal.
        """

    def on_vouched(self, key: str) -> None:
        """Handle a peer's answer that it admits a key. Runs on the I/O thread."""

    def why_alone(self) -> str:
        """Explain why a command such as ``otpy ls`` could not connect to any node."""
        ...


def cluster_options(
    given: Mapping[str, Any], environment: Mapping[str, str] = os.environ
) -> dict[str, Any]:
    """Return ``cluster``, ``cluster_name`` and ``host``, from ``given`` or the environment.

    Without a cluster the result is empty. Raises ``BadArgument``.
    """
    cluster = given.get("cluster")
    if cluster is None:
        cluster = environment.get(CLUSTER_VARIABLE)
        if cluster is None and trimmed(environment.get(NAME_VARIABLE, "")):
            raise BadArgument(
                f"{NAME_VARIABLE} is set, but it has no effect without {CLUSTER_VARIABLE}. Set "
                "that too, or unset the name. To keep two applications on one host apart, give "
                "each its own OTPY_COOKIE"
            )
        if cluster is None or cluster == NO_CLUSTER_IN_TESTS:
            return {}
        if not trimmed(cluster):
            raise BadArgument(
                f"{CLUSTER_VARIABLE} is set but empty; set it to the URL of your database, or "
                "unset it. If you copy it from another variable, that one is missing"
            )
    return {
        "cluster": cluster,
        "cluster_name": given.get("cluster_name") or environment.get(NAME_VARIABLE, ""),
        "host": given.get("host") or trimmed(environment.get(HOST_VARIABLE, "")) or None,
    }


def spans_hosts(cluster: str) -> bool:
    """Return whether a value of the variable says that the program runs on several hosts."""
    setting = trimmed(cluster).strip("'\"").lower()
    return bool(setting) and not setting.startswith("sqlite")


def is_none(cluster: object) -> bool:
    """Return whether the setting declares that the hosts cannot connect."""
    return isinstance(cluster, str) and trimmed(cluster).strip("'\"").lower() == "none"
