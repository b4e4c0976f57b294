"""A node's role: whether it is a service, runs the user's code, and may form a cluster."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from otpy._runtime.node import Node


class Role:
    """The role of a node. Get the node's instance with ``node.own(Role)``."""

    def __init__(self) -> None:
        # If this node is a service, other nodes wait for it, and report it when it is unreachable.
        # A script becomes a service when it competes for a global name or shares state, because a
        # missing connection matters from then on.
        self.is_service = False
        self.is_apart = False  # True if the node was started with ``cluster="none"``
        self.ignores_cluster = False  # True if ``OTPY_CLUSTER`` means hosts that it cannot find
        self.is_test = False  # True for the node of a test, which has no other copies
        # The URL of ``cluster=``, or its function, if that leads to PostgreSQL or MySQL.
        self.database: Any = None
        self.cluster_name = ""  # the name of the cluster in that database
        # False under ``otpy lead``, whose node only runs a command and whose user writes no Python.
        self.has_user_code = True


def note_global_name(node: "Node") -> None:
    node.own(Role).is_service = True


def lacks_database(node: "Node") -> bool:
    """Return whether the node's latest attempt to renew its row in ``otpy_nodes`` has failed."""
    return ("cluster_table", "otpy_nodes") in node.problems.open
