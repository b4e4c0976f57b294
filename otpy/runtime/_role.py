"""A node's role: whether it is a service, runs the user's code, and may form a cluster."""

from typing import TYPE_CHECKING, Any

from otpy.runtime._mistakes import may_warn, warn_once
from otpy.runtime.logger import logger
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy.runtime.node import Node

LOG = logger("otpy.global")


class Role:
    """The role of a node. Get the node's instance with ``node.own(Role)``."""

    def __init__(self) -> None:
        # If this node is a service, other nodes wait for it, and report it when it is unreachable.
        # A script becomes a service when it competes for a global name or shares state, because a
        # missing connection matters from then on.
        self.is_service = False
        self.is_apart = False  # True if the node was started with ``cluster="none"``
        # The URL of ``cluster=``, or its function, if that leads to PostgreSQL or MySQL.
        self.database: Any = None
        self.cluster_name = ""  # the name of the cluster in that database
        # False under ``otpy lead``, whose node only runs a command and whose user writes no Python.
        self.has_user_code = True


def note_global_name(node: "Node", name: Any) -> None:
    """Record that a process of the node competes for a global name."""
    role = node.own(Role)
    role.is_service = True
    if role.is_apart and may_warn(node, "global_name_on_every_host", subject := shown(name)):
        text = (
            f"{node.name}: with OTPY_CLUSTER=none the name Global({subject}) is known only on this "
            "host, so its process runs on every host. To run it once, hold an election in your "
            'database, as in election=election.in_database("NAME", url)'
        )
        warn_once(node, "global_name_on_every_host", text, LOG, subject=subject)
