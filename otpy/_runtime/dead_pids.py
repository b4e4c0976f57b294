"""Processes of other nodes that this node knows to have ended."""

from collections.abc import Callable

from otpy._runtime.node import Node
from otpy._system.thread_locks import RLock
from otpy.terms.pid import Pid

MAX_UNHELD_PIDS = 4096  # how many are remembered that the table does not contain


class DeadPids:
    """Ended processes that a table of pids must hide until its own protocol removes them.

    A pid is remembered for as long as the table contains it (``held``). Of the pids that the table
    does not contain, yet or any more, the last ``MAX_UNHELD_PIDS`` are remembered.
    """

    def __init__(self, held: Callable[[Pid], bool]) -> None:
        self.held = held
        self.pids: dict[Pid, None] = {}  # the oldest first
        self.lock = RLock()

    def mark_dead(self, pid: Pid) -> None:
        """Note that a process of another node has ended. Called on the I/O thread."""
        with self.lock:
            self.pids.pop(pid, None)
            self.pids[pid] = None
            for _ in range(2):  # up to two go for each new one, so that it shrinks again
                if len(self.pids) <= MAX_UNHELD_PIDS:
                    return
                oldest = next(iter(self.pids))
                del self.pids[oldest]
                if self.held(oldest):
                    self.pids[oldest] = None

    def reaches(self, node: Node, pid: Pid) -> bool:
        """Return whether a process is alive and within reach, as far as ``node`` knows."""
        if pid in node.procs:
            return True
        incarnation = node.connections.peers.get(pid.node)
        return (
            incarnation is not None
            and incarnation.bits == pid.bits
            and incarnation.started == pid.started
            and pid not in self.pids
        )

    def include(self, node: Node, pid: Pid) -> bool:
        """Return whether ``node`` knows that a process has ended, its own processes included."""
        if node.is_here(pid):
            return pid not in node.procs
        if pid in self.pids:
            return True
        incarnation = node.connections.peers.get(pid.node)
        return incarnation is not None and (
            incarnation.bits != pid.bits or incarnation.started != pid.started
        )
