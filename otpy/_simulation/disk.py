"""The disk of a simulated node. The seed decides what a crash leaves of it.

Contents and names are written separately. Content that was synced with ``fsync`` survives a crash.
Of the later writes to a file only the first few survive, and the one after them may be torn.
Changes of names (a new file, ``rename``, ``remove``) form a journal. Its first few entries survive,
each as a whole, and an ``fsync`` of any file makes all entries before it durable. So a file that
was written and renamed without ``fsync`` may be empty under its new name.
"""

from dataclasses import dataclass, field
from random import Random

from otpy._runtime._current import current
from otpy.terms.errors import NodeStopped
from otpy.terms.texts import shown


@dataclass(slots=True, eq=False)
class _File:
    """Each write in ``pending`` comes with whether it replaces the content or adds to it."""

    lasting: bytes = b""
    pending: list[tuple[bool, bytes]] = field(default_factory=list[tuple[bool, bytes]])

    def content(self) -> bytes:
        return _after(self.lasting, self.pending)


def _after(content: bytes, writes: list[tuple[bool, bytes]]) -> bytes:
    for anew, data in writes:
        content = data if anew else content + data
    return content


class Disk:
    """The files of a node by name, in one incarnation of the node.

    After a crash every method raises ``NodeStopped``.
    """

    def __init__(self) -> None:
        self._names: dict[str, _File] = {}
        self._journal: list[dict[str, _File]] = [{}]  # the durable names, and each later version
        self._gone = False

    def names(self) -> list[str]:
        """Return the names of the files, sorted."""
        self._check()
        return sorted(self._names)

    def read(self, name: str) -> bytes:
        """Return the content of a file. Raises ``FileNotFoundError``."""
        return self._file(name).content()

    def write(self, name: str, data: bytes) -> None:
        """Replace the content of a file with ``data``. A missing file is created."""
        self._made(name).pending.append((True, bytes(data)))

    def append(self, name: str, data: bytes) -> None:
        """Add ``data`` to a file. A missing file is created."""
        self._made(name).pending.append((False, bytes(data)))

    def fsync(self, name: str) -> None:
        """Make a file's content durable, and all current names. Raises ``FileNotFoundError``."""
        file = self._file(name)
        file.lasting = file.content()
        file.pending = []
        self.fsync_names()

    def fsync_names(self) -> None:
        """Make all current names durable, as an fsync of the directory does."""
        self._check()
        self._journal = [dict(self._names)]

    def rename(self, source: str, target: str) -> None:
        """Rename a file, replacing any file of the new name. Raises ``FileNotFoundError``."""
        self._file(source)
        self._names[target] = self._names.pop(source)
        self._journal.append(dict(self._names))

    def remove(self, name: str) -> None:
        """Remove a file. Raises ``FileNotFoundError``."""
        self._file(name)
        del self._names[name]
        self._journal.append(dict(self._names))

    def crash(self, draw: Random) -> "Disk":
        """Return the disk of the node's next incarnation. This disk can no longer be used."""
        self._check()
        self._gone = True
        found = Disk()
        names = self._journal[draw.randint(0, len(self._journal) - 1)]
        found._names = {name: _File(_left(file, draw)) for name, file in names.items()}
        found.fsync_names()
        return found

    def _file(self, name: str) -> _File:
        self._check()
        if name not in self._names:
            raise FileNotFoundError(f"no file {shown(name)} on this disk, which has {self.names()}")
        return self._names[name]

    def _made(self, name: str) -> _File:
        self._check()
        if name not in self._names:
            self._names[name] = _File()
            self._journal.append(dict(self._names))
        return self._names[name]

    def _check(self) -> None:
        if self._gone:
            raise NodeStopped(
                "the node of this disk has crashed; its next incarnation has a new disk"
            )


@dataclass(eq=False)
class DiskFolder:
    """A folder on a node's simulated disk, in which it keeps its leases (``state_dir``)."""

    disk: Disk
    path: str

    def __str__(self) -> str:
        return self.path

    def take(self) -> bool:
        """Return True, because no other node uses this disk."""
        return True

    def leave(self) -> None:
        """Do nothing, because no other node uses this disk."""

    def remove(self, name: str) -> None:
        if name in self.names():
            self.disk.remove(f"{self.path}/{name}")

    def names(self) -> list[str]:
        start = f"{self.path}/"
        return [name[len(start) :] for name in self.disk.names() if name.startswith(start)]

    def read(self, name: str) -> bytes:
        return self.disk.read(f"{self.path}/{name}")

    def put(self, name: str, data: bytes) -> None:
        path, draft = f"{self.path}/{name}", f"{self.path}/{name}.new"
        self.disk.write(draft, data)
        self.disk.fsync(draft)
        self.disk.rename(draft, path)
        self.disk.fsync_names()


def _left(file: _File, draw: Random) -> bytes:
    """Return what a crash leaves of a file: some of its writes, the last of them perhaps torn."""
    kept = draw.randint(0, len(file.pending))
    content = _after(file.lasting, file.pending[:kept])
    if kept == len(file.pending):
        return content
    anew, data = file.pending[kept]
    torn = data[: draw.randint(0, len(data))]
    return torn if anew and torn else content + (b"" if anew else torn)


class Holder:
    """The disk of one node, kept with ``Node.own``."""

    def __init__(self) -> None:
        self.disk = Disk()


def disk() -> Disk:
    """Return the disk of the current process's node. On a real node it is empty at first."""
    return current().node.own(Holder).disk
