"""The holders of leases, as reported to one node.

Only the holder knows whether its lease is valid. If two processes are reported to hold a name, the
lease of the one with the lesser token has expired, but its end has not been reported yet.
"""

from typing import Any

from otpy.global_._machines.names import Freed, Watcher
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NOCONNECTION, NOPROC

MAX_REASONS = 1024  # free names


class Holders:
    def __init__(self) -> None:
        self.table: dict[Any, dict[Pid, int]] = {}
        self.last: dict[Any, Any] = {}  # why the last holder of a free name is gone
        self.watchers: dict[Any, list[Watcher]] = {}

    def held(self, name: Any, pid: Pid, token: int) -> None:
        self.last.pop(name, None)
        self.table.setdefault(name, {})[pid] = token

    def gone(self, name: Any, pid: Pid, reason: Any) -> list[Freed]:
        pids = self.table.get(name)
        if pids is None or pids.pop(pid, None) is None or pids:
            return []
        del self.table[name]
        self.last[name] = reason
        if len(self.last) > MAX_REASONS:
            del self.last[next(iter(self.last))]
        watchers = self.watchers.pop(name, [])
        return [Freed(name, reason, watchers)] if watchers else []

    def node_down(self, peer: str) -> list[Freed]:
        lost = self.of(peer)
        return [freed for name, pid in lost for freed in self.gone(name, pid, NOCONNECTION)]

    def monitor(self, name: Any, pid: Pid, ref: Ref) -> list[Freed]:
        """Notify ``pid`` when the name has no holder; at once if it has none now."""
        if name not in self.table:
            return [Freed(name, self.why(name), [(pid, ref)])]
        self.watchers.setdefault(name, []).append((pid, ref))
        return []

    def pid_down(self, pid: Pid) -> None:
        for name, watchers in list(self.watchers.items()):
            watchers[:] = [watcher for watcher in watchers if watcher[0] != pid]
            if not watchers:
                del self.watchers[name]

    def watching(self) -> list[Pid]:
        found = [pid for watchers in self.watchers.values() for pid, _ in watchers]
        return list(dict.fromkeys(found))

    def of(self, node: str) -> list[tuple[Any, Pid]]:
        return [
            (name, pid) for name, pids in self.table.items() for pid in pids if pid.node == node
        ]

    def why(self, name: Any) -> Any:
        return self.last.get(name, NOPROC)

    def first(self, name: Any) -> list[Pid]:
        """Return the reported holders of the name, the present one first."""
        # Copy the table atomically, because other threads call this.
        held = [(token, pid) for pid, token in list(self.table.get(name, {}).items())]
        return [pid for _, pid in sorted(held, reverse=True)]
