"""Files without a name, through which OS processes share memory."""

import os
import sys
import tempfile

# Relies on internals of Linux: ``memfd_create``, called through ctypes. If that call stops working,
# large values travel more slowly. Check with tests/peer/test_arrays.py.

MFD_CLOEXEC = 1


def unnamed_file() -> int:
    """Return the descriptor of a new file without a name; on Linux it is in memory."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("otpy")
    if sys.platform == "linux":  # a Python that was built for very old kernels, as conda's is
        import ctypes

        create = getattr(ctypes.CDLL(None), "memfd_create", None)
        if create is not None and (fd := int(create(b"otpy", MFD_CLOEXEC))) >= 0:
            return fd
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())
