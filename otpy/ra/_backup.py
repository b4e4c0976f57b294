"""A copy of a member's data: its file, its way to another node, and the epoch that begins with it.

The file has ``HEADER``, the SHA-256 of the rest, and a ``Backup`` in MessagePack. It has all that a
restart would read, so the usual rules decide the last commands, and no machine runs for a restore.
"""

import hashlib
from dataclasses import replace
from typing import Any

import msgspec

from otpy import gen_server, process
from otpy._behaviours.results import Ok, Reply, Stop
from otpy.ra._disk import Disk
from otpy.ra._errors import RaftStoreError
from otpy.ra._formats import split_epochs, with_epochs
from otpy.ra._machines.commands import Command, read_command, read_verdict
from otpy.ra._machines.epochs import extended, lineage
from otpy.ra._machines.log import Log, Snapshot
from otpy.ra._machines.messages import COMMAND, MEMBERS, Membership, pack
from otpy.ra._machines.state import Identity, Stored
from otpy.ra._member import MemberState
from otpy.ra._store import MemberConfig, Store
from otpy.terms.pid import Pid
from otpy.terms.reasons import NORMAL, SHUTDOWN

FORMAT = b"otpy raft backup "
HEADER = FORMAT + b"1\n"
BLANK = pack(Command(0.0, pack(None), kind="settled", settled=0))


class Backup(msgspec.Struct, omit_defaults=True):
    """The data of a member. The names of all fields within it belong to the format."""

    config: MemberConfig
    stored: Stored
    checkpoint: Snapshot | None
    digest: bytes = b""  # the file by which the member checks a replay

    @classmethod
    def of(cls, disk: Disk, cluster: str) -> "Backup":
        """Return what the disk has of a member. Raises ``RaftStoreError``."""
        digest = disk.store.checkpoints.read_digest(cluster)  # first, so that the log reaches it
        found, lags = disk.ask(lambda: (disk.store.read(cluster), disk.full))
        if lags:
            raise RaftStoreError("the disk is full, and may lack the latest commands")
        if found is None or found.stored is None:
            raise RaftStoreError("the member is deleted" if found is None else found.damage)
        log = Log(found.stored.snapshot, found.stored.entries)
        state = disk.store.checkpoints.latest(cluster, found.config.uid, log.last)
        fits = state is not None and log.term(state.index) == state.term
        return cls(found.config, found.stored, state if fits else None, digest)

    @classmethod
    def decode(cls, data: bytes, path: object) -> "Backup":
        if not data.startswith(FORMAT):
            raise RaftStoreError(f"{path} is not a backup of a Raft cluster")
        if not HEADER.startswith(data[: len(HEADER)]):
            raise RaftStoreError(f"{path} is damaged, or needs a newer release of otpy")
        rest = memoryview(data)[len(HEADER) :]
        if hashlib.sha256(rest[32:]).digest() != bytes(rest[:32]):
            raise RaftStoreError(f"{path} is damaged or incomplete")
        return _read_backup(rest[32:])

    def encode(self) -> bytes:
        body = pack(self)
        return HEADER + hashlib.sha256(body).digest() + body

    def compacted(self) -> "Backup":
        """Return the copy with its checkpoint in place of the log up to there."""
        state, stored = self.checkpoint, self.stored
        if state is None or len(state.data) > Store.max_snapshot_bytes:
            return self
        entries = stored.entries[state.index - stored.snapshot.index :]
        stored = replace(stored, snapshot=state, entries=entries)
        return Backup(self.config, stored, None, self.digest)

    def up_to(self, applied: int) -> "Backup":
        """Blank the later commands and their verdicts, so that a restore has none in doubt."""
        applied = max(applied, self.checkpoint.index if self.checkpoint else 0)
        first, entries = self.stored.snapshot.index + 1, list(self.stored.entries)
        for at, (term, kind, data) in enumerate(entries):
            if first + at > applied and kind == COMMAND:
                command = read_command(data)
                if command.kind != "failed" or read_verdict(command.body)[0] > applied:
                    entries[at] = (term, kind, BLANK)
        stored = replace(self.stored, entries=entries)
        return Backup(self.config, stored, self.checkpoint, self.digest)

    def begin_epoch(self, store: Store, cluster: str, name: str, now: float) -> None:
        """Store the data, in one transaction, as the only member of a new epoch."""
        old, alone = self.stored, Membership((name,))
        origin, epochs = split_epochs(self.config.machine)
        epochs = extended(epochs, old.snapshot.index + len(old.entries), old.term, now)
        epoch = epochs[-1][0]
        uid = f"{lineage(self.config.uid)}/{epoch}"
        entries = [*old.entries, (epoch, MEMBERS, pack(alone))]
        config = MemberConfig(cluster, uid, with_epochs(origin, epochs), alone)
        store.create(config, Identity(name), Stored(old.snapshot, entries, epoch, None, old.commit))


_read_backup = msgspec.msgpack.Decoder(Backup).decode


class Reader(gen_server.GenServer[bytes]):
    """Copies a running member, and answers each offset with a piece. It ends with its caller."""

    def init(self, arg: tuple[MemberState, Pid, bool]) -> Ok[bytes]:
        self.member, caller, self.is_local = arg
        process.monitor(caller)
        return Ok(b"")

    def handle_call(self, request: Any, from_: Any, state: bytes) -> Any:
        member = self.member
        if not state:
            applied, keeps_log = gen_server.call(member.applier, "checkpoint", None)
            try:
                copy = Backup.of(member.disk, member.cluster)
            except RaftStoreError as error:
                return Stop((SHUTDOWN, str(error)))
            copy = copy if self.is_local else copy.up_to(applied)
            state = (copy if keeps_log else copy.compacted()).encode()
        return Reply(state[request : request + member.raft.timings.piece_bytes], state)

    def handle_info(self, message: Any, state: bytes) -> Any:
        return Stop(NORMAL)
