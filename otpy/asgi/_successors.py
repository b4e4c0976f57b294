"""The wait of a web worker for one that replaces it.

``kill -HUP`` lets gunicorn start all new workers and stop the old ones at the same moment. If the
old ones left at once, nobody would run their jobs while the new ones import the application. So an
old worker waits for the first of them. When the whole server stops, and when it starts no new
worker before an old one has ended, there is nobody to wait for.

New workers are found only on Linux. Elsewhere a worker does not wait.
"""

import asyncio
import time

from otpy._system.siblings import is_running, siblings
from otpy.runtime.node import Node
from otpy.runtime.ports import SystemClock

POLL_INTERVAL = 0.05  # seconds between two polls of the new workers


class Successors:
    """The workers that the same server has started since this one was up."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._up_since = SystemClock.boottime()
        self._starting: set[int] | None = None
        self._peers: set[str] = set()

    def note(self) -> None:
        """Note who starts just now, so that ``joined`` can tell when the first one is there."""
        if self._starting is None:
            self._peers = self._connected()
            names = " ".join(self._peers)  # ``worker_node`` puts the process id into a name
            self._starting = {pid for pid in siblings(self._up_since) if f"-{pid}@" not in names}

    async def joined(self, seconds: float) -> None:
        """Wait until one of them has joined the cluster, all have ended, or the time is over."""
        self.note()
        until = time.monotonic() + seconds
        while self._connected() <= self._peers and time.monotonic() < until:
            if not any(map(is_running, self._starting or ())):
                return
            await asyncio.sleep(POLL_INTERVAL)

    def _connected(self) -> set[str]:
        """Return the connected nodes that run each horde which has children to hand over."""
        router, hordes = self._node.router, self._node.listings.get("horde")
        members = [one["members"] for one in hordes(False) if one["children"]] if hordes else []
        return set() if router is None else set(router.nodes()).intersection(*members)
