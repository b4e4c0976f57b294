"""Stores for the logs of a node's members: one store for all clusters of the node.

``write`` puts all that waits on the disk atomically, so a crash leaves all of it or nothing.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from otpy.ra._checkpoints import Checkpoints, CheckpointsInMemory
from otpy.ra._errors import DiskFull, RaftStoreError
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import Membership
from otpy.ra._machines.state import Identity, Stored, Write

TRIM_ENTRIES = 200  # entries before a snapshot that are removed with one write


@dataclass(frozen=True, slots=True)
class MemberConfig:
    """The facts about a member that never change.

    ``uid`` is that of the cluster: another cluster with the same name has another one. ``machine``
    is the encoded machine with its configuration.
    """

    cluster: str
    uid: str
    machine: bytes
    members: Membership


@dataclass(frozen=True, slots=True)
class Found:
    """A member that the store has. ``damage`` says why it cannot be started.

    A member without an ``identity`` is a founder with the name of its node.
    """

    config: MemberConfig
    stored: Stored | None
    damage: str = ""
    identity: Identity | None = None


class Store(ABC):
    """A store of logs. Its methods are called by one thread at a time."""

    checkpoints: Checkpoints
    any_node = False  # open for a node of any name, and not just for one at another address
    max_snapshot_bytes = 990_000_000  # a value in SQLite has at most 10**9 bytes

    @abstractmethod
    def open(self, node: str) -> list[Found]:
        """Open the store of a node; return its members. Raises ``RaftStoreError``."""

    @abstractmethod
    def read(self, cluster: str) -> Found | None:
        """Return a member as it is on the disk, or None if there is none."""

    @abstractmethod
    def create(
        self, birth: MemberConfig, identity: Identity | None = None, stored: Stored | None = None
    ) -> None:
        """Add a member; by default an empty founder with the name of the node.

        With ``stored`` it atomically replaces the present member, but not its checkpoints.
        """

    @abstractmethod
    def set_aside(self, name: str, backup: bytes) -> None:
        """Keep the backup of a superseded member, on any thread. Raises ``OSError``."""

    @abstractmethod
    def kept_aside(self) -> list[str]:
        """Return where these backups are. Any thread may call this."""

    @abstractmethod
    def delete(self, cluster: str, whole: bool = False) -> None:
        """Remove a member with everything that it has.

        ``whole``: its cluster is deleted on all nodes; remember that for members that are down.
        """

    @abstractmethod
    def deleted(self, uid: str) -> bool:
        """Return whether the whole cluster with this uid was deleted."""

    @abstractmethod
    def write(self, batch: Sequence[tuple[str, Write]]) -> None:
        """Carry out writes of members, each named by its cluster.

        Returns when they are on the disk. After ``DiskFull`` nothing has changed. After any other
        error the store must not be used any more, because nobody knows what the disk has.
        """

    def note_progress(self) -> None:  # noqa: B027 - only a store with files has something to do
        """Record that the writes so far were acknowledged, so that their loss will be noticed."""

    @abstractmethod
    def snapshot(self, cluster: str) -> Snapshot:
        """Return the latest snapshot of a member."""

    @abstractmethod
    def close(self) -> None:
        """Close the store."""


class Folders:
    """The function with which a simulated node opens a data folder; kept with ``Node.own``."""

    open: Callable[[Path], Store] | None = None


def _after(stored: Stored, write: Write) -> Stored:
    """Return the content of a member's disk after a write."""
    snapshot, entries = stored.snapshot, list(stored.entries)
    if write.snapshot is not None:
        entries = [] if write.received else entries[write.snapshot.index - snapshot.index :]
        snapshot = write.snapshot
    skip = write.first - snapshot.index - 1
    entries[max(0, skip) :] = write.entries[max(0, -skip) :]
    return Stored(snapshot, entries, write.term, write.vote, write.commit)


class MemoryStore(Store):
    """A stand-in for ``data_dir`` in tests. It survives its node, but not the program."""

    def __init__(self) -> None:
        self.checkpoints = CheckpointsInMemory()
        self.members: dict[str, tuple[MemberConfig, Identity | None]] = {}
        self._stored: dict[str, Stored] = {}
        self.gone: set[str] = set()
        self.aside: dict[str, bytes] = {}
        self._node: str | None = None
        self.full = False  # refuse writes, as a full disk does
        self.broken = False  # fail, as a disk does that loses data
        self.lose_last = False  # the last write was not on the disk when the power failed
        self._before: dict[str, Stored] = {}  # what the last write has replaced

    def open(self, node: str) -> list[Found]:
        self._node = node
        if self.lose_last:
            self._stored.update(self._before)
        self.lose_last = False
        return [found for name in self.members if (found := self.read(name)) is not None]

    def read(self, cluster: str) -> Found | None:
        if cluster not in self.members:
            return None
        config, identity = self.members[cluster]
        return Found(config, self._stored[cluster], identity=identity)

    def create(
        self, birth: MemberConfig, identity: Identity | None = None, stored: Stored | None = None
    ) -> None:
        self._check()
        if identity is None and self._node is not None:
            identity = Identity(self._node)
        self.members[birth.cluster] = birth, identity
        self._stored[birth.cluster] = stored or Stored(Snapshot(0, 0, birth.members))
        self._before.pop(birth.cluster, None)

    def set_aside(self, name: str, backup: bytes) -> None:
        self._check()
        self.aside[name] = backup

    def kept_aside(self) -> list[str]:
        return sorted(self.aside)

    def delete(self, cluster: str, whole: bool = False) -> None:
        self.checkpoints.forget(cluster)
        self._stored.pop(cluster, None)
        config, _ = self.members.pop(cluster, (None, None))
        if config is not None and whole:
            self.gone.add(config.uid)

    def deleted(self, uid: str) -> bool:
        return uid in self.gone

    def write(self, batch: Sequence[tuple[str, Write]]) -> None:
        self._check()
        self._before = {}
        for cluster, write in batch:
            if (stored := self._stored.get(cluster)) is not None:
                self._before.setdefault(cluster, stored)
                self._stored[cluster] = _after(stored, write)

    def snapshot(self, cluster: str) -> Snapshot:
        return self._stored[cluster].snapshot

    def close(self) -> None:
        pass

    def _check(self) -> None:
        if self.broken:
            raise RaftStoreError("the store in memory was set to fail")
        if self.full:
            raise DiskFull("the store in memory was set to be full")
