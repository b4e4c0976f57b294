"""Snapshots on their way between members.

A snapshot travels in pieces. Between two of them the receiver handles everything else, so it still
votes, and follows a new leader.
"""

from dataclasses import dataclass, field
from typing import Any

import msgspec

from otpy import process
from otpy._runtime.spawning import spawn
from otpy.ra._addresses import Addresses
from otpy.ra._disk import Disk
from otpy.ra._errors import RaftStoreError
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import Install, pack
from otpy.ra._machines.raft import Raft
from otpy.terms.pid import Pid
from otpy.terms.reasons import SHUTDOWN

TAG = "ra_piece"


class Head(msgspec.Struct, frozen=True, array_like=True):
    """The facts about a snapshot that come with each piece. ``size`` is that of the whole."""

    term: int
    sender: str
    index: int
    index_term: int
    members: bytes
    size: int


_read_head = msgspec.msgpack.Decoder(Head).decode


@dataclass(slots=True)
class Arriving:
    """The snapshot that a member is receiving."""

    head: bytes
    pieces: list[bytes] = field(default_factory=list[bytes])
    count: int = 0  # bytes so far


class Transfers:
    """The snapshots that a member sends and receives."""

    def __init__(self, addresses: Addresses, raft: Raft, disk: Disk) -> None:
        self.addresses, self.raft, self.disk = addresses, raft, disk
        self.sending: dict[str, Pid] = {}
        self.arriving: Arriving | None = None

    def send(self, to: str, term: int) -> None:
        """Send the latest snapshot to a member, by a process that may wait.

        A transfer to this member that is still under way goes on instead.
        """
        before = self.sending.get(to)
        if before is None or not process.alive(before):
            self.sending[to] = spawn(self._send, to, term)

    def cancel(self, to: str) -> None:
        """End the transfer to a member that has restarted, and so has lost the first pieces."""
        if (sender := self.sending.pop(to, None)) is not None:
            process.exit(sender, SHUTDOWN)

    def _send(self, to: str, term: int) -> None:
        cluster = self.addresses.cluster
        try:
            found: Snapshot = self.disk.ask(lambda: self.disk.store.snapshot(cluster))
        except RaftStoreError:
            return  # the members of this node end
        data, members = memoryview(found.data), pack(found.members)
        address, tag = self.addresses.route(to)
        head = pack(Head(term, self.raft.me, found.index, found.term, members, len(data)))
        piece_bytes = self.raft.timings.piece_bytes
        for start in range(0, max(1, len(data)), piece_bytes):
            if self.raft.term != term:
                return  # there is a new leader, which sends its own
            piece = bytes(data[start : start + piece_bytes])
            process.send(address, (TAG, tag, head, start, piece))

    def take(self, message: Any) -> Install | None:
        """Keep a piece; return the whole with the last one. A piece out of order is dropped."""
        match message:
            case (_, tag, bytes(head), int(start), bytes(piece)) if tag in self.addresses.tags:
                pass
            case _:
                return None
        arriving = self.arriving
        if start == 0:
            arriving = self.arriving = Arriving(head)
        if arriving is None or arriving.head != head or arriving.count != start:
            return None
        arriving.pieces.append(piece)
        arriving.count += len(piece)
        try:
            about = _read_head(head)
        except msgspec.MsgspecError:
            return None
        if arriving.count < about.size:
            return None
        self.arriving = None
        data = b"".join(arriving.pieces)
        return Install(about.term, about.sender, about.index, about.index_term, about.members, data)
