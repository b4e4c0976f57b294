"""The server that reports the health of a node: a child of its supervisor."""

import logging
from dataclasses import dataclass

from otpy import GenServer, InitResult, Ok, Pid, gen_server, process


@dataclass(frozen=True)
class Status:
    """A node's number of processes, the length of its longest queue, and its log level."""

    processes: int
    longest_queue: int
    level: str


class Health(GenServer[None]):
    """``(Health, None)``; it has the same local name on every node."""

    @classmethod
    def start_link(cls, arg: None) -> Pid:
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg: None) -> InitResult[None]:
        return Ok(None)

    @gen_server.request
    def check(self, state: None) -> Status:
        return status()

    @gen_server.request
    def set_level(self, state: None, level: str) -> Status:
        """Log from this level on, and return the status from before the change."""
        before = status()
        logging.getLogger().setLevel(level)
        return before


def status() -> Status:
    """Return the status of this node."""
    pids = process.list_()
    found = [process.info(pid, "message_queue_len") for pid in pids]
    waiting = [info["message_queue_len"] for info in found if info is not None]
    level = logging.getLevelName(logging.getLogger().level)
    return Status(len(pids), max(waiting, default=0), level)
