"""One node's table of locks, for OTP's ``global:set_lock``.

A lock on several nodes is a lock in the table of each. It belongs to a requester id, and one or
more processes hold it for that requester.
"""

from typing import Any

import msgspec

from otpy.terms.patterns import guarded
from otpy.terms.pid import Pid
from otpy.terms.values import same

# The answers to a request for a lock.
TAKEN = "taken"  # it was free, or belongs to the same requester
HELD = "held"  # the process holds it already
REFUSED = "refused"  # it belongs to another requester
GONE = "gone"  # the node cannot be reached


class HeldLock(msgspec.Struct):
    requester: Any
    pids: dict[Pid, None]


class Locks:
    """The locks of one node. The server monitors the processes in ``held_by``."""

    def __init__(self) -> None:
        self.table: dict[Any, HeldLock] = {}
        self.held_by: dict[Pid, dict[Any, None]] = {}

    def take(self, resource: Any, requester: Any, pid: Pid) -> str:
        key = guarded(resource)
        held = self.table.get(key)
        if held is None:
            held = self.table[key] = HeldLock(requester, {})
        elif not same(held.requester, requester):
            return REFUSED
        elif pid in held.pids:
            return HELD
        held.pids[pid] = None
        self.held_by.setdefault(pid, {})[key] = None
        return TAKEN

    def release(self, resource: Any, requester: Any, pid: Pid) -> None:
        """Release the process's hold on a lock, however often the process has taken it."""
        key = guarded(resource)
        held = self.table.get(key)
        if held is not None and pid in held.pids and same(held.requester, requester):
            self._remove(key, pid)

    def release_all(self, pid: Pid) -> None:
        for key in list(self.held_by.get(pid, ())):
            self._remove(key, pid)

    def _remove(self, key: Any, pid: Pid) -> None:
        held, keys = self.table[key], self.held_by[pid]
        del held.pids[pid], keys[key]
        if not held.pids:
            del self.table[key]
        if not keys:
            del self.held_by[pid]
