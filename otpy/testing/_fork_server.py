"""The fork server of the test kit, which has the modules of a cluster's nodes loaded."""

import sys
from collections.abc import Sequence

from otpy._system.forks import require_fork
from otpy.peer import _fork_client
from otpy.terms.errors import NodeError

# Modules that nodes need, also those that ``start_node`` only loads when it opens sockets.
NEEDED = (
    "otpy.testing._cluster_node",
    "otpy.testing._drill_node",
    "otpy._distribution.zeromq",
    "otpy._distribution.serving",
    "otpy._distribution.refusals",
    "encodings.ascii",
)


class ForkServer(_fork_client.ForkServer):
    """Forks the nodes of clusters. ``prefix`` runs the server, such as ``("unshare", "-n")``.

    The server also imports the modules ``preload``, so that its nodes need not.
    """

    def __init__(self, prefix: Sequence[str] = (), preload: Sequence[str] = ()) -> None:
        require_fork("a cluster of OS processes", NodeError)
        loaded = ["pytest"] if "pytest" in sys.modules else []  # else each node would load it
        super().__init__([*NEEDED, *loaded, *preload], prefix)
