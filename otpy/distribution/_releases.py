"""Keeps a node from running beside a node whose release of otpy is too old, or too new.

Refusing the connection is not enough, because each side would then elect its own leaders. So the
node that came later gives way. A starting node raises ``NodeError``, and a running node stops if
it finds out only now. A hidden node competes for no names, so it is only refused.

A release whose hello has no version does not follow this rule. If such a node comes later, the
running node can only log an error.
"""

import re
from typing import TYPE_CHECKING

from otpy import __version__
from otpy.distribution import handshake
from otpy.runtime.logger import logger
from otpy.terms.errors import NodeError

if TYPE_CHECKING:
    from otpy.distribution.mesh import Mesh

LOG = logger("otpy.mesh")
OLDEST_RELEASE = "0.9"  # the oldest release that shares a cluster with this one


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d{1,9}", version)[:2]]


def is_too_old(version: str) -> bool:
    """Return whether a version, such as "0.8.0", is older than ``OLDEST_RELEASE``."""
    return _numbers(version) < _numbers(OLDEST_RELEASE)


class Releases:
    """The nodes that a mesh has found, but cannot share a cluster with."""

    def __init__(self, mesh: "Mesh") -> None:
        self.mesh = mesh
        self.conflict: str | None = None  # why this node must not run beside one of them
        self._has_started = False

    def too_old(self, name: str, version: str) -> str:
        """Return the text that explains why this node refuses another one."""
        return (
            f"{name} runs otpy {version}, but {self.mesh.node.name} runs {__version__} and needs "
            f"{OLDEST_RELEASE} or later. Upgrade one release at a time, or stop all old nodes first"
        )

    def finish_start(self) -> None:
        """Raise ``NodeError`` if the node must not start. A later conflict may stop it."""
        self._has_started = self.conflict is None  # first, because a conflict may come meanwhile
        if self.conflict is not None:
            raise NodeError(self.conflict)

    # On the I/O thread.

    def refuses(self, rid: bytes, hello: handshake.Hello) -> bool:
        """Refuse the hello of a node that is too old, and return whether that was necessary."""
        version = hello.release or _latest_possible(hello)
        if not is_too_old(version):
            return False
        mesh = self.mesh
        why = self.too_old(hello.name, version)
        if hello.release:
            mine = handshake.Conflict(why, mesh.node.creation.started, mesh.hidden)
            mesh.wire.answer(rid, handshake.conflict(mine))
        else:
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


def _latest_possible(hello: handshake.Hello) -> str:
    """Return the latest release that can have sent a hello without a version.

    The hellos of 0.7 to 0.9 are alike, so ``cluster/start.py`` asks such a node for its version.
    """
    return "0.9" if "exits" in hello.understood else "0.6 or earlier"
