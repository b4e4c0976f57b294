"""The promises of a granter of leases on its disk: one file for each name."""

import hashlib
import threading
import zlib
from collections.abc import Generator, Iterable
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple, Protocol, runtime_checkable

import msgspec

from otpy._distribution.codec import decode, encode_key, encode_released
from otpy._distribution.codec.format import BIG
from otpy._distribution.file_lock import FileLock
from otpy._runtime.arguments import checked_path
from otpy._system.files import make_folder, remove_file, replace_file, sync_file, sync_folder
from otpy.global_._machines.lease_granter import Record
from otpy.terms.errors import NodeError
from otpy.terms.texts import shown
from otpy.terms.values import is_whole

LOCK = "lock"
FORMAT = "otpy lease 1"
CHECKSUM = "otpy lease checksum 1"
SUFFIX = ".lease"
FLOOR = "floor"  # the file with the greatest token of all names that were dropped
CLOSE_TIMEOUT = 1.0  # seconds that a stopping node waits for its disk


@runtime_checkable
class Folder(Protocol):
    """A folder for a few small files; ``str()`` names it in errors. Methods raise ``OSError``."""

    def take(self) -> bool:
        """Make the folder if needed, and lock it; return False if another node uses it."""
        ...

    def leave(self) -> None: ...

    def names(self) -> list[str]:
        """Return the names of the files, sorted."""
        ...

    def read(self, name: str) -> bytes: ...

    def put(self, name: str, data: bytes) -> None:
        """Write a file atomically, and return when it is on the disk."""
        ...

    def remove(self, name: str) -> None:
        """Remove a file if it is there; a crash may bring it back."""
        ...


def checked_folder(state_dir: Any) -> Folder | None:
    if state_dir is None or isinstance(state_dir, Folder):
        return state_dir
    return Directory(checked_path("state_dir", state_dir))


class Directory:
    """A ``Folder`` on this machine, to which only its owner has access.

    A file is written under another name, synced and renamed, so that after a crash either the old
    or the new file is there, complete. The operating system unlocks the directory when this OS
    process ends, even if forked children run on.
    """

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()  # the program may change its current directory
        self._lock = FileLock(self.path / LOCK)

    def __str__(self) -> str:
        return str(self.path)

    def take(self) -> bool:
        make_folder(self.path, parents_mode=0o700)
        return self._lock.take()

    def leave(self) -> None:
        self._lock.leave()

    def names(self) -> list[str]:
        return sorted(path.name for path in self.path.iterdir())

    def read(self, name: str) -> bytes:
        return (self.path / name).read_bytes()

    def put(self, name: str, data: bytes) -> None:
        path = self.path / name
        draft = path.with_suffix(".new")
        with draft.open("wb") as file:
            file.write(data)
            file.flush()
            sync_file(file.fileno())
        replace_file(draft, path)
        sync_folder(self.path)

    def remove(self, name: str) -> None:
        remove_file(self.path / name)


class UnusableStateDir(NodeError, OSError):
    """A ``state_dir`` cannot be used, for example because its disk is read-only."""


class StoredLeases(NamedTuple):
    """The stored state for a new lease server, and ``incarnation``, the number of that server."""

    incarnation: int
    records: tuple[Record, ...]
    floor: int


class LeaseStore:
    """The files of one node, in a folder of its own. Its methods can be called on any thread."""

    def __init__(self, folder: Folder, node: str, close_timeout: float = CLOSE_TIMEOUT) -> None:
        self.folder = folder
        self.node = node
        self.close_timeout = close_timeout
        self._busy = threading.Lock()
        self._incarnation = 0
        self._closed = False

    def load(self) -> StoredLeases:
        """Return all that is stored, and refuse the writes of earlier lease servers from now on.

        Raises ``NodeError`` for a damaged file and if another node uses the folder, in this OS
        process or in another, and ``OSError``, also after ``close``.
        """
        self._incarnation += 1
        with self._locked():
            if self._closed:
                raise OSError(f"{self.folder} was given back when {self.node} stopped")
            if not self.folder.take():
                raise NodeError(
                    f"state_dir of {self.node}: another node uses {self.folder}, in this OS "
                    "process or in another; expected a directory of this node alone, and that its "
                    "earlier incarnation has ended"
                )
            names = self.folder.names()
            records = tuple(self._record(name) for name in names if name.endswith(SUFFIX))
            return StoredLeases(self._incarnation, records, self._floor() if FLOOR in names else 0)

    def write(self, incarnation: int, record: Record) -> None:
        """Store a record, and return when it is on the disk. Raises ``OSError``."""
        with self._locked():
            self._check(incarnation)
            self._write_file(_file(record.name), record)

    def drop(self, incarnation: int, names: Iterable[Any], floor: int) -> None:
        """Store ``floor``, then remove the records of these names. Raises ``OSError``."""
        with self._locked():
            self._check(incarnation)
            self._write_file(FLOOR, floor)
            for name in names:
                self.folder.remove(_file(name))

    def close(self) -> None:
        """Unlock the folder, and refuse all later writes.

        It waits ``close_timeout`` seconds for a write that is under way. A write that takes longer
        unlocks the folder when it has ended.
        """
        self._incarnation += 1
        self._closed = True
        if self._busy.acquire(timeout=self.close_timeout):
            try:
                self.folder.leave()
            finally:
                self._busy.release()

    @contextmanager
    def _locked(self) -> Generator[None]:
        with self._busy:
            try:
                yield
            finally:
                if self._closed:
                    self.folder.leave()

    def _check(self, incarnation: int) -> None:
        if incarnation != self._incarnation:
            raise OSError(f"{self.folder} is in the hands of a later lease server")

    def _write_file(self, file: str, content: Any) -> None:
        data = encode_released((FORMAT, self.node, content), "record")
        self.folder.put(file, _sealed(data, file == FLOOR))

    def _record(self, file: str) -> Record:
        found = self._read(file)
        if not isinstance(found, Record):
            raise self._bad(file, f"is not a record but {shown(found):.80}")
        return found

    def _floor(self) -> int:
        found: Any = self._read(FLOOR)
        if not is_whole(found, 0):
            raise self._bad(FLOOR, f"is not a token but {shown(found):.80}")
        return found

    def _read(self, file: str) -> Any:
        try:
            found: Any = decode(_unsealed(self.folder.read(file), file == FLOOR))
        except ValueError as error:
            raise self._bad(file, f"is damaged ({error})") from error
        match found:
            case (str(form), str(node), content) if form == FORMAT:
                if node != self.node:
                    raise self._bad(file, f"belongs to {node}")
                return content
            case _:
                raise self._bad(file, f"is not a file of the form {FORMAT!r}")

    def _bad(self, file: str, what: str) -> NodeError:
        return NodeError(
            f"state_dir of {self.node}: {self.folder}/{file} {what}; expected what this node wrote."
            " If it is lost, remove the node from the quorums before it starts without it, or "
            "fencing tokens may go back"
        )


# The checksum. Releases without one must still read the file after a roll-back, and they accept no
# further field. But they ignore what follows the digits in the encoding of a long integer. So one
# number is written as ``[BIG, digits, CHECKSUM, crc]``, where ``crc`` is that of the plain file.

_pack, _unpack = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder().decode


def _carrier(file: list[Any], is_floor: bool) -> tuple[list[Any], int]:
    """Return the list with the number that carries the checksum, and its place there.

    The number is the floor, or the version of a record's quorum.
    """
    return (file, 3) if is_floor else (file[3][3], 2)


def _sealed(data: bytes, is_floor: bool) -> bytes:
    file = _unpack(data)
    crc = zlib.crc32(_pack(file))
    items, place = _carrier(file, is_floor)
    number = items[place]
    items[place] = [BIG, f"{number:x}" if isinstance(number, int) else number[1], CHECKSUM, crc]
    return _pack(file)


def _unsealed(data: bytes, is_floor: bool) -> bytes:
    """Return the bytes of a file without the checksum, if it has one. Raises ``ValueError``."""
    try:
        file = _unpack(data)
        items, place = _carrier(file, is_floor)
        carried = items[place]
    except ValueError, TypeError, LookupError:
        file, items, place, carried = None, [], 0, None
    match carried:
        case [tag, str(digits), label, crc]:
            number = int(digits, 16)
            items[place] = number if number < 2**63 else [BIG, digits]
            plain = _pack(file)
            if (tag, label, crc) != (BIG, CHECKSUM, zlib.crc32(plain)):
                raise ValueError("its checksum is wrong")
            return plain
        case _ if CHECKSUM.encode() in data:
            raise ValueError("its checksum is not in its place")
        case _:
            return data


def _file(name: Any) -> str:
    return f"{hashlib.sha256(encode_key(name, 'name')).hexdigest()}{SUFFIX}"
