"""The ended processes whose entries a server has still to remove from its table.

Registries, pubsubs and presence trackers have tables that processes write themselves. A monitor for
each process would take more memory than its entry. So the node notes who has ended, and wakes the
server.
"""

from collections import deque
from typing import Any

from otpy._runtime.node import Node
from otpy.terms.pid import Pid
from otpy.terms.signals import Message, Signal


class Ended:
    """At most one ``notice`` is in the mailbox. The server calls ``woken`` when it takes it out."""

    def __init__(self, server: Pid, notice: Any) -> None:
        self.server = server
        self.notice = notice
        self.pids: deque[Pid] = deque()
        self._notified = False

    def note(self, pid: Pid) -> list[Signal]:
        self.pids.append(pid)
        if self._notified:
            return []
        self._notified = True
        return [Message(pid, self.server, self.notice)]

    def wake(self, node: Node) -> None:
        """Wake the server for another reason, such as a change of the table."""
        if not self._notified:
            self._notified = True
            node.delivery.put_message(self.server, self.notice)

    def woken(self) -> None:
        """Let the next change wake the server again."""
        self._notified = False

    def take(self, most: int) -> list[Pid]:
        return [self.pids.popleft() for _ in range(min(len(self.pids), most))]
