"""Whether the system lets this program list its network interfaces."""

import ctypes
import errno
import os
import sys
import time

# Relies on internals of libzmq: ``resolve_nic_name`` repeats ``getifaddrs`` after ECONNREFUSED,
# goes on after the two errors below, and aborts after any other. If it learns to go on after more,
# otpy refuses a node needlessly. Check with tests/across/platforms/test_address_families.py.

TOLERATED = (errno.EINVAL, errno.EOPNOTSUPP)  # as in the first Windows Subsystem for Linux
ATTEMPTS = 10
RETRY_PAUSE = 0.1  # seconds; the attempts together take as long as those of libzmq


def fatal_listing_error() -> OSError | None:
    """Return the error at which libzmq would abort the program when it lists the interfaces.

    Linux lists them through a socket of the family ``AF_NETLINK``, which a sandbox may forbid.
    """
    code = 0
    for _ in range(ATTEMPTS):
        if (code := _list_interfaces()) != errno.ECONNREFUSED:
            break
        time.sleep(RETRY_PAUSE)
    return None if code in (0, *TOLERATED) else OSError(code, os.strerror(code))


def _list_interfaces() -> int:
    """Return the ``errno`` of ``getifaddrs``, or 0.

    ``socket.if_nameindex`` makes other requests, so it may fail where this works, and vice versa.
    """
    if sys.platform != "linux":
        return 0
    try:
        libc = ctypes.CDLL(None, use_errno=True)
    except OSError:  # this Python is linked statically
        return 0
    found = ctypes.c_void_p()
    if libc.getifaddrs(ctypes.byref(found)):
        return ctypes.get_errno()
    libc.freeifaddrs(found)
    return 0
