"""The nodes of the rows about Raft, each in an OS process of its own (``worker.py``)."""

import gc
import os
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from otpy import At, cluster_ready, process, ra, self_pid, start_node

COOKIE = "the cookie of the benchmarks"
CLUSTER = "bench"
CLUSTER_TIMEOUT = 60.0  # seconds until the cluster must be there
PAYLOAD = bytes(range(256))


class Total(ra.Machine[int]):
    """Counts its commands, as the machine on the BEAM does."""

    def init(self, config: Any, /) -> int:
        return 0

    def apply(self, meta: ra.Meta, command: Any, state: int, /) -> tuple[int, Any]:
        return state + 1, None


def total(state: int) -> int:
    return state


class Member:
    """A node with its Raft members, whose logs are in ``folder``."""

    def __init__(self, name: str, meeting: str, folder: str) -> None:
        self.stack = ExitStack()
        self.folder = folder
        self.node = self.stack.enter_context(start_node(name, cookie=COOKIE, directory=meeting))

    def start(self, count: int) -> float:
        """Start Raft when so many nodes have met; return the seconds that it took."""
        with self.node.attached():
            cluster_ready(count, CLUSTER_TIMEOUT)
            began = time.monotonic()
            ra.start(self.folder)
            return time.monotonic() - began

    def form(self, nodes: list[str], cluster: str = CLUSTER) -> None:
        """Start a cluster on these nodes."""
        with self.node.attached():
            ra.start_cluster(cluster, Total, nodes, timeout=CLUSTER_TIMEOUT)

    def caught_up(self) -> int:
        """Return what this member has applied when it has all that the leader had."""
        with self.node.attached():
            count: int = ra.consistent_query(CLUSTER, total, timeout=CLUSTER_TIMEOUT).value
            return count

    def memory(self) -> int:
        """Return the bytes of this OS process."""
        gc.collect()
        return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def close(self) -> None:
        """Stop the node."""
        self.stack.close()


class Caller(Member):
    """A node without members, whose processes send commands."""

    def find(self, members: list[str]) -> str:
        """Return the leader, once it answers."""
        self.members = [At(CLUSTER, name) for name in members]
        with self.node.attached():
            leader = ra.process_command(self.members, PAYLOAD, timeout=CLUSTER_TIMEOUT).leader
        assert leader is not None
        self.leader = At(CLUSTER, leader)
        return leader

    def stopped(self, pid: int, how: int, others: list[str]) -> float:
        """Send the leader's OS process a signal; return the seconds until a command is answered."""
        with self.node.attached():
            began = time.monotonic()
            os.kill(pid, how)
            ra.process_command(
                [At(CLUSTER, name) for name in others], PAYLOAD, timeout=CLUSTER_TIMEOUT
            )
            return time.monotonic() - began

    def callers(self, callers: int, count: int) -> float:
        """Return the seconds for one command, while so many callers each send so many."""
        with self.node.attached():
            me = self_pid()

            def call() -> None:
                for _ in range(count):
                    ra.process_command(self.leader, PAYLOAD, timeout=CLUSTER_TIMEOUT)
                process.send(me, "done")

            began = time.monotonic()
            for _ in range(callers):
                process.spawn_link(call, green=True)
            for _ in range(callers):
                process.receive(str)
            return (time.monotonic() - began) / (callers * count)

    def pipeline(self, window: int, count: int) -> float:
        """Return the seconds for one command, while so many are on their way.

        A round in which the leader changes, as on a very busy machine, is done again.
        """
        with self.node.attached():
            me, seconds = self_pid(), 0.0
            while not seconds:
                process.spawn_link(
                    lambda: process.send(me, self._pipeline(window, count)), green=True
                )
                seconds = process.receive(float)
                if not seconds:
                    self.find([member.node for member in self.members])
            return seconds

    def _pipeline(self, window: int, count: int) -> float:
        """Return the seconds for one command; 0.0 if the leader has rejected one."""
        began, sent, done = time.monotonic(), 0, 0
        while done < count:
            while sent < min(count, done + window):
                ra.pipeline_command(self.leader, PAYLOAD, sent)
                sent += 1
            answer = process.receive(ra.Applied, ra.Rejected)
            if isinstance(answer, ra.Rejected):
                return 0.0
            done += len(answer.replies)
        return (time.monotonic() - began) / count
