"""Counts what a program holds, so that a leak is found together with its owner."""

import ctypes
import gc
import os
import sys
from collections import Counter, deque
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from types import MemberDescriptorType, ModuleType

CONTAINERS = (dict, list, set, deque)


def attributes(owner):
    """Return the attributes of an object, without running its properties."""
    found = dict(getattr(owner, "__dict__", ()))
    for cls in type(owner).__mro__:
        for name, slot in list(vars(cls).items()):
            if type(slot) is MemberDescriptorType and name != "__dict__":
                with suppress(AttributeError):
                    found[name] = slot.__get__(owner)
    return found


def items_in(value, levels=2):
    """Count the items of a container, and those of the containers in it."""
    if not levels or not issubclass(type(value), CONTAINERS):
        return 0
    items = list(dict.values(value) if isinstance(value, dict) else value)
    return len(items) + sum(items_in(item, levels - 1) for item in items)


class MallocInfo(ctypes.Structure):
    """glibc's ``struct mallinfo2``."""

    names = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"
    _fields_ = tuple(zip(names.split(), [ctypes.c_size_t] * 10, strict=True))


def malloc_in_use():
    """Return the bytes that were allocated and not freed, also by libraries; 0 without glibc."""
    read = getattr(ctypes.CDLL(None), "mallinfo2", MallocInfo)
    read.restype = MallocInfo
    info = read()
    return info.uordblks + info.hblkhd


def census():
    """Count the objects of each class, and the items in each attribute of otpy's objects."""
    gc.collect()
    found = Counter({"allocated blocks": sys.getallocatedblocks()})
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    found["resident kB"] = pages * os.sysconf("SC_PAGESIZE") // 1000
    found["malloc kB"] = malloc_in_use() // 1000
    found["OS threads"] = len(os.listdir("/proc/self/task"))
    found["OS files"] = len(os.listdir("/proc/self/fd"))
    for one in gc.get_objects():
        cls = type(one)
        owner = one.__name__ if cls is ModuleType else f"{cls.__module__}.{cls.__qualname__}"
        found[owner] += 1
        if owner.startswith("otpy."):
            for name, value in attributes(one).items():
                found[f"{owner}.{name}"] += items_in(value)
    return dict(+found)


def growing(samples):
    """Return the counts whose minimum rose from each quarter of the samples to the next.

    A rise of less than one in two samples counts as noise.
    """
    size = len(samples) // 4
    quarters = [samples[number * size :][:size] for number in range(4)]
    minima = {
        name: [min(sample.get(name, 0) for sample in quarter) for quarter in quarters]
        for name in samples[-1]
    }
    return {
        name: row
        for name, row in minima.items()
        if all(later - earlier >= size / 2 for earlier, later in pairwise(row))
    }
