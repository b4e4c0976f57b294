"""The fork server of the test kit, which has the modules of a cluster's nodes loaded."""

import ctypes
import sys
from collections.abc import Sequence

from otpy.peer import _fork_client
from otpy.terms.errors import NodeError
from otpy.testing._pidfd import pidfds_work

CLONE_NEWNET = 0x40000000
# Modules that nodes need, also those that ``start_node`` only loads when it opens sockets.
NEEDED = (
    "otpy.testing._cluster_node",
    "otpy.testing._drill_node",
    "otpy.distribution.zeromq",
    "otpy.distribution.serving",
    "otpy.distribution.refusals",
    "encodings.ascii",
)


class ForkServer(_fork_client.ForkServer):
    """Forks the nodes of clusters. ``prefix`` runs the server, such as ``("unshare", "-n")``.

    The server also imports the modules ``preload``, so that its nodes need not.
    """

    def __init__(self, prefix: Sequence[str] = (), preload: Sequence[str] = ()) -> None:
        if not pidfds_work():
            raise NodeError(
                "clusters of OS processes run on Linux only; elsewhere start several nodes in the "
                "test's own process, with start_node, or simulate them"
            )
        loaded = ["pytest"] if "pytest" in sys.modules else []  # else each node would load it
        super().__init__([*NEEDED, *loaded, *preload], prefix)


def leave_network() -> None:
    """Move this process, which has one thread, into an empty network namespace of its own."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "unshare(CLONE_NEWNET) failed")
