"""Snapshots on their way between members.

A snapshot travels in pieces. Between two of them the receiver handles everything else, so it still
votes, and follows a new leader.
"""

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


class Transfers:
    def __init__(self, addresses: Addresses, raft: Raft, disk: Disk) -> None:
        self.addresses, self.raft, self.disk = addresses, raft, disk
        self.sending: dict[str, Pid] = {}
        self.head = b""  # that of the snapshot that is arriving
        self.pieces: list[bytes] = []
        self.count = 0  # bytes so far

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
        if start == 0:
            self.head, self.pieces, self.count = head, [], 0
        if self.head != head or self.count != start:
            return None
        self.pieces.append(piece)
        self.count += len(piece)
        try:
            about = _read_head(head)
        except msgspec.MsgspecError:
            return None
        if self.count < about.size:
            return None
        data = b"".join(self.pieces)
        self.head, self.pieces, self.count = b"", [], 0
        return Install(about.term, about.sender, about.index, about.index_term, about.members, data)
