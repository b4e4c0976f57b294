"""Keeps a node from running beside a node whose release of otpy is too old, or too new.

Refusing the connection is not enough, because each side would then elect its own leaders. So the
node that came later gives way. A starting node raises ``NodeError``, and a running node stops if
it finds out only now. A hidden node competes for no names, so it is only refused.

A node whose hello has no version does not follow this rule. If it comes later, the running node can
only refuse it and log an error.
"""

import re
from typing import TYPE_CHECKING

from otpy import __version__
from otpy._distribution import handshake
from otpy._runtime.logger import logger
from otpy.terms.errors import NodeError

if TYPE_CHECKING:
    from otpy._distribution.mesh import Mesh

LOG = logger("otpy.mesh")
OLDEST_RELEASE = "1.0"  # the oldest release that shares a cluster with this one


class IncompatibleNodeError(NodeError):
    """The cluster has a node that this one cannot connect to, because of its release or cookie."""


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d{1,9}", version)[:2]]


def is_too_old(version: str) -> bool:
    return _numbers(version) < _numbers(OLDEST_RELEASE)


class Releases:
    """The nodes that a mesh has found, but cannot share a cluster with."""

    def __init__(self, mesh: "Mesh") -> None:
        self.mesh = mesh
        self.conflict: str | None = None  # why this node must not run beside one of them
        self._has_started = False

    def finish_start(self) -> None:
        """Raise ``NodeError`` if the node must not start. A later conflict may stop it."""
        self._has_started = self.conflict is None  # first, because a conflict may come meanwhile
        if self.conflict is not None:
            raise IncompatibleNodeError(self.conflict)

    # On the I/O thread.

    def refuses(self, rid: bytes, hello: handshake.Hello) -> bool:
        """Refuse the hello of a node that is too old, and return whether that was necessary."""
        if not is_too_old(hello.release):
            return False
        mesh = self.mesh
        why = (
            f"{hello.name} runs otpy {hello.release or '0.9 or earlier'}, but {mesh.node.name} "
            f"runs {__version__} and needs {OLDEST_RELEASE} or later. "
            "Upgrade one release at a time, or stop all old nodes first"
        )
        if hello.release:
            mine = handshake.Conflict(why, mesh.node.creation.started, mesh.hidden)
            mesh.wire.answer(rid, handshake.frame(b"C", mine))
        else:  # such a node does not know the frame C, but it logs a refusal
            mesh.wire.answer(rid, b"R" + why.encode())
        self.on_conflict(hello.name, handshake.Conflict(why, hello.started, hello.hidden))
        return True

    def on_conflict(self, name: str, other: handshake.Conflict) -> None:
        """Handle the news that this node cannot connect to another one, whichever is too old."""
        mesh, node = self.mesh, self.mesh.node
        may_both_lead = not (other.hidden or mesh.hidden)
        if may_both_lead:
            self.conflict = other.why
        if (attempt := mesh.connections.get(name)) is not None:
            attempt.refuse()
        if mesh.turned_away.get(name) == other.why:
            return
        mesh.turned_away[name] = other.why
        mesh.on_refusal(name, 1, other.why)
        if not (may_both_lead and self._has_started):
            LOG.warning("%s cannot connect to %s: %s", node.name, name, other.why)
        elif other.started <= node.creation.started:
            LOG.error("%s stops, so that no job runs twice: %s", node.name, other.why)
            node.halt(NodeError(other.why))
        else:
            LOG.error("while %s runs, it may repeat this cluster's jobs: %s", name, other.why)
