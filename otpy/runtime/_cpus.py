"""The processor time that a container grants."""

import os
import re
from contextlib import suppress
from math import ceil
from pathlib import Path

from otpy.runtime.arguments import usable_cpus


def kernel_file(path: str | Path) -> str:
    """Return the text of a file in ``/proc`` or ``/sys``; "" if this system does not offer it."""
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read())
    return ""


def granted_cpus(root: str = "") -> int:
    """Return ``PYTHON_CPU_COUNT``, or else the usable CPUs within all control groups' quotas."""
    if (given := os.environ.get("PYTHON_CPU_COUNT", "")).isdecimal():
        return max(1, int(given))
    count, groups = usable_cpus(), kernel_file(f"{root}/proc/self/cgroup")
    for version_1, group in re.findall(r"(?m)^\d+:([^:]*\bcpu\b[^:]*|):(.*)", groups):
        names = ("cpu.cfs_quota_us", "cpu.cfs_period_us") if version_1 else ("cpu.max",)
        for one in (group, *Path(group).parents):
            folder = f"{root}/sys/fs/cgroup/{'cpu' if version_1 else ''}{one}"
            text = " ".join(kernel_file(f"{folder}/{name}") for name in names)
            if quota := re.match(r"(\d+)\s+(\d+)", text):  # "max" and -1 mean none
                count = min(count, ceil(int(quota[1]) / int(quota[2])))
    return count
