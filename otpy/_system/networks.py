"""What only Linux offers to test clusters: network namespaces and further loopback addresses."""

import ctypes
import os
import sys

# Relies on internals of Linux: ``unshare``, called through ctypes. If that call stops working, a
# test's nodes do not start in network namespaces. Check with
# tests/testing/test_cluster_namespaces.py.

HAS_NAMESPACES = sys.platform == "linux"
HAS_MANY_LOOPBACKS = sys.platform == "linux"  # macOS answers only at 127.0.0.1
CLONE_NEWNET = 0x40000000


def leave_network() -> None:
    """Move this process, which has one thread, into an empty network namespace of its own."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "unshare(CLONE_NEWNET) failed")


def network_of(pid: int) -> tuple[int, int]:
    found = os.stat(f"/proc/{pid}/ns/net")
    return found.st_dev, found.st_ino
