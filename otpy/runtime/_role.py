"""The part that a node plays among the copies of its program, as far as ``cluster=`` needs it."""

from typing import TYPE_CHECKING, Any

from otpy.runtime.logger import logger

if TYPE_CHECKING:
    from otpy.runtime.node import Node

LOG = logger("otpy.global")
MAX_WARNINGS = 100  # global names that get a warning, because a program may make up any number


class Role:
    """The role of a node: ``node.own(Role)``."""

    def __init__(self) -> None:
        # The others wait for a service, and report it if it is out of reach. A script becomes one
        # when it competes for a global name or shares state, since a missing connection then hurts.
        self.is_service = False
        self.is_apart = False  # true with ``cluster="none"``
        self.warned: set[Any] = set()


def note_global_name(node: "Node", name: Any) -> None:
    """Record that a process of the node competes for a global name."""
    role = node.own(Role)
    role.is_service = True
    if role.is_apart and name not in role.warned and len(role.warned) < MAX_WARNINGS:
        role.warned.add(name)
        LOG.warning(
            "%s: with OTPY_CLUSTER=none the name Global(%r) is known only on this host, so its "
            "process runs on every host. To run it once, hold an election in your database, as in "
            'election=election.in_database("NAME", url)',
            node.name,
            name,
        )
