"""The two nodes of the row about overload, each in an OS process of its own (``worker.py``)."""

import logging
import time
from contextlib import ExitStack
from typing import Any

from otpy import GenServer, Pid, cluster_ready, erpc, gen_server, process, start_node
from otpy._runtime.limits import Overflow
from otpy._system.kernel import own_memory

COOKIE = "the cookie of the benchmarks"
STEP = 0.001  # seconds of work for one message
MESSAGE_BYTES = 10_000
MAX_QUEUE = 100


class Slow(GenServer[None]):
    def handle_cast(self, request: Any, state: None) -> None:
        time.sleep(STEP)


def start_slow(overflow: Overflow | None) -> Pid:
    max_queue = None if overflow is None else MAX_QUEUE
    return gen_server.start(Slow, None, max_queue=max_queue, overflow=overflow)


def used() -> int:
    return own_memory() or 0


class End:
    """A node."""

    name = "remote@127.0.0.1"

    def __init__(self, folder: str) -> None:
        logging.disable(logging.WARNING)
        self.stack = ExitStack()
        self.node = self.stack.enter_context(start_node(self.name, cookie=COOKIE, directory=folder))

    def ready(self) -> None:
        """Return when the node runs."""

    def close(self) -> None:
        """Stop the node."""
        self.stack.close()


class Sender(End):
    """The node of the producer."""

    name = "local@127.0.0.1"

    def connect(self) -> None:
        """Wait for the other node."""
        self.node.run(cluster_ready, 2, 60.0)

    def overload(self, place: str, overflow: Overflow | None, seconds: float) -> int:
        """Cast ten times too fast; return the growth of the server's node in the second half."""
        there, readings = f"{place}@127.0.0.1", list[int]()
        with self.node.attached():
            server = erpc.call(there, start_slow, overflow)
            for _ in range(2):
                until = time.monotonic() + seconds / 2
                while time.monotonic() < until:
                    for number in range(10):
                        gen_server.cast(server, bytes([number]) * MESSAGE_BYTES)
                    process.sleep(STEP)
                readings.append(erpc.call(there, used))
            process.exit(server, "kill")
        return max(0, readings[1] - readings[0])
