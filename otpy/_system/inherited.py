"""Settings that an OS process passes on to its children: its umask, limits and processors."""

import os
import re
import sys

from otpy._system.kernel import kernel_file

if sys.platform != "win32":
    import resource

Limits = dict[int, tuple[int, int]]  # the soft and the hard limit of each resource


def umask() -> int:
    """Return the umask. Only Linux tells it without changing it for a moment."""
    if found := re.search(r"Umask:\s(\d+)", kernel_file("/proc/self/status")):
        return int(found[1], 8)
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


def limits() -> Limits:
    kinds = {kind for name, kind in vars(resource).items() if name.startswith("RLIMIT_")}
    return {kind: resource.getrlimit(kind) for kind in kinds}


def set_limits(wanted: Limits) -> None:
    for kind, limit in wanted.items():
        if resource.getrlimit(kind) != limit:
            resource.setrlimit(kind, limit)


def affinity() -> set[int]:
    """Return the processors that the main thread may use. The set is empty except on Linux."""
    if sys.platform == "linux":
        return os.sched_getaffinity(os.getpid())
    return set()


def set_affinity(processors: set[int]) -> None:
    """Restrict this thread to a result of ``affinity``. Raises ``OSError``."""
    if sys.platform == "linux":
        os.sched_setaffinity(0, processors)
