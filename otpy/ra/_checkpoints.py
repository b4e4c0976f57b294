"""Checkpoints: copies of a member's state, which spare it a part of the log when it restarts.

A checkpoint replaces nothing. One that a power cut has torn, or that is damaged, is not used, and
the member applies the log instead. So no checkpoint is synced.

The same store has the mark of a member that has stopped because its state differs. Nothing
else records that, so the mark is synced. It also has the digest of each member's recent state,
which ``_state_record.py`` describes.
"""

import hashlib
import os
import zlib
from abc import ABC, abstractmethod
from pathlib import Path

import msgspec

from otpy._runtime.logger import logger
from otpy._system.files import BINARY, remove_file, replace_file, sync_folder
from otpy.ra._errors import RaftStoreError
from otpy.ra._machines.epochs import lineage
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import pack, read_membership

LOG = logger("otpy.ra")
HEADER = b"otpy raft checkpoint 1\n"
MAX_CHECKPOINTS = 10  # checkpoints of a member whose machine keeps its log
SUSPECT = "\0suspect"  # follows the name of a cluster in that of its mark, an empty checkpoint
_content = msgspec.msgpack.Decoder(tuple[str, int, int, bytes, bytes])


class Checkpoints(ABC):
    """The checkpoints of a node's members. Any thread may use them."""

    @abstractmethod
    def indexes(self, cluster: str) -> list[int]:
        """Return the indexes of a member's checkpoints in their order."""

    @abstractmethod
    def write(self, cluster: str, data: bytes, index: int) -> None:
        """Write a checkpoint. Raises ``OSError``."""

    @abstractmethod
    def read(self, cluster: str, index: int) -> bytes:
        """Return a checkpoint. Raises ``OSError``."""

    @abstractmethod
    def remove(self, cluster: str, index: int) -> None:
        """Remove a checkpoint."""

    @abstractmethod
    def write_digest(self, cluster: str, data: bytes) -> None:
        """Overwrite the beginning of a member's digest file. Raises ``OSError``."""

    @abstractmethod
    def read_digest(self, cluster: str) -> bytes:
        """Return a member's digest file, or no bytes if it has none. Raises ``RaftStoreError``."""

    def keep(self, cluster: str, uid: str, one: Snapshot, most: int = 1) -> None:
        """Write a checkpoint, and remove earlier ones so that about ``most`` remain.

        Those that remain are spread over the whole log. Raises ``OSError``.
        """
        body = pack((uid, one.index, one.term, pack(one.members), one.data))
        self.write(cluster, HEADER + zlib.crc32(body).to_bytes(4, "little") + body, one.index)
        indexes = self.indexes(cluster)
        if len(indexes) > most:
            for index in indexes[:-1] if most == 1 else indexes[1:-1:2]:
                self.remove(cluster, index)

    def latest(self, cluster: str, uid: str, most: int | None = None) -> Snapshot | None:
        """Return the latest checkpoint that can be read, with an index up to ``most``."""
        for index in reversed(self.indexes(cluster)):
            if most is None or index <= most:
                try:
                    found = _read(self.read(cluster, index), uid)
                except (OSError, ValueError) as error:
                    LOG.warning("%s: a checkpoint is not used: %s", cluster, error)
                else:
                    if found is not None:
                        return found
        return None

    def forget(self, cluster: str, most: int | None = None) -> None:
        for index in self.indexes(cluster):
            if most is None or index <= most:
                self.remove(cluster, index)
        if most is None:
            self.set_suspect(cluster, False)

    def is_suspect(self, cluster: str) -> bool:
        """Return whether a member has stopped for its state, and has not matched another since."""
        return bool(self.indexes(cluster + SUSPECT))

    def set_suspect(self, cluster: str, suspect: bool) -> None:
        """Set or remove the mark that ``is_suspect`` reads. Raises ``OSError``."""
        if suspect:
            self.write(cluster + SUSPECT, b"", 0)
        elif self.is_suspect(cluster):
            self.remove(cluster + SUSPECT, 0)


def _read(data: bytes, uid: str) -> Snapshot | None:
    """Return a checkpoint; None if it is of an earlier cluster with the same name."""
    body = data[len(HEADER) + 4 :]
    if data[: len(HEADER)] != HEADER:
        raise ValueError("it has a format that this release does not know")
    if data[len(HEADER) : len(HEADER) + 4] != zlib.crc32(body).to_bytes(4, "little"):
        raise ValueError("it is damaged")
    of, index, term, members, state = _content.decode(body)
    is_own = lineage(of) == lineage(uid)
    return Snapshot(index, term, read_membership(members), state) if is_own else None


class CheckpointFiles(Checkpoints):
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._digest_paths: dict[str, Path] = {}  # making a path takes longer than a small digest

    def _path(self, cluster: str, index: int | str) -> Path:
        name = hashlib.sha256(cluster.encode()).hexdigest()[:16]  # a cluster may have any name
        return self.folder / f"{name}-{index}"

    def indexes(self, cluster: str) -> list[int]:
        start = self._path(cluster, "").name
        try:
            names = os.listdir(self.folder)
        except FileNotFoundError:
            return []
        ends = [name.removeprefix(start) for name in names if name.startswith(start)]
        return sorted(int(end) for end in ends if end.isdecimal())

    def write(self, cluster: str, data: bytes, index: int) -> None:
        self.folder.mkdir(mode=0o700, exist_ok=True)
        path = self._path(cluster, "new")
        try:
            path.write_bytes(data)
            replace_file(path, self._path(cluster, index))
        except OSError:
            path.unlink(missing_ok=True)  # a full disk leaves a partial file
            raise

    def set_suspect(self, cluster: str, suspect: bool) -> None:
        super().set_suspect(cluster, suspect)
        if suspect:  # the mark is an empty file, so only its name has to reach the disk
            sync_folder(self.folder)
            sync_folder(self.folder.parent)

    def read(self, cluster: str, index: int) -> bytes:
        return self._path(cluster, index).read_bytes()

    def remove(self, cluster: str, index: int) -> None:
        remove_file(self._path(cluster, index))

    def write_digest(self, cluster: str, data: bytes) -> None:
        path, flags = self._digest_path(cluster), os.O_WRONLY | os.O_CREAT | BINARY
        try:
            file = os.open(path, flags, 0o600)
        except FileNotFoundError:
            self.folder.mkdir(mode=0o700, exist_ok=True)
            file = os.open(path, flags, 0o600)
        try:
            os.write(file, data)
        finally:
            os.close(file)

    def read_digest(self, cluster: str) -> bytes:
        try:
            return self._digest_path(cluster).read_bytes()
        except FileNotFoundError:
            return b""
        except OSError as error:
            raise RaftStoreError(
                f"the digest that checks a replay cannot be read: {error}. Make that file readable "
                f"and call ra.restart_server({cluster!r}). If you delete the file instead, the "
                "next replay is not checked"
            ) from None

    def _digest_path(self, cluster: str) -> Path:
        if cluster not in self._digest_paths:
            self._digest_paths[cluster] = self._path(cluster, "digest")
        return self._digest_paths[cluster]

    def forget(self, cluster: str, most: int | None = None) -> None:
        super().forget(cluster, most)
        if most is None:
            self._path(cluster, "new").unlink(missing_ok=True)  # a killed program may leave it
            self._digest_path(cluster).unlink(missing_ok=True)


class CheckpointsInMemory(Checkpoints):
    """Checkpoints that survive the node, but not the program."""

    def __init__(self) -> None:
        self.kept: dict[tuple[str, int], bytes] = {}
        self.digests: dict[str, bytes] = {}

    def indexes(self, cluster: str) -> list[int]:
        return sorted(index for name, index in list(self.kept) if name == cluster)

    def write(self, cluster: str, data: bytes, index: int) -> None:
        self.kept[cluster, index] = data

    def read(self, cluster: str, index: int) -> bytes:
        return self.kept[cluster, index]

    def remove(self, cluster: str, index: int) -> None:
        self.kept.pop((cluster, index), None)

    def write_digest(self, cluster: str, data: bytes) -> None:
        self.digests[cluster] = data

    def read_digest(self, cluster: str) -> bytes:
        return self.digests.get(cluster, b"")

    def forget(self, cluster: str, most: int | None = None) -> None:
        super().forget(cluster, most)
        if most is None:
            self.digests.pop(cluster, None)
