"""The local directory of this user's nodes on this machine, one file each. It replaces epmd.

| the file contains       | written by                        | the node is running while         |
|-------------------------|-----------------------------------|-----------------------------------|
| an entry and a newline  | a node that keeps the file locked | the file is locked                |
| an entry                | a node whose file system has no   | an OS process with its pid exists |
|                         | locks                             | that is not this one              |

The directory may disappear while nodes run: the end of the last login session removes the runtime
directory, and a system may delete old files in the directory of temporary files. A node whose file
is missing writes it again.
"""

import contextlib
import errno
import hashlib
import json
import os
import secrets
import stat
import sys
import threading
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import quote

import msgspec
from msgspec.structs import asdict

from otpy._distribution._machines.dialing import Entry
from otpy._distribution.file_lock import FileLock
from otpy._runtime.arguments import checked_path, typed_path
from otpy._system import clocks
from otpy._system.files import remove_file, rename_to_new, replace_file, when_free
from otpy._system.locks import is_locked
from otpy._system.signals import process_exists
from otpy._system.users import session_folder, user_id
from otpy.terms.errors import NodeError, NodeNameTaken
from otpy.terms.secrets import trimmed

DIRECTORY_VARIABLE = "OTPY_DIRECTORY"
TEST_RUN_VARIABLE = "OTPY_TEST_RUN"  # see ``testing/_own_cluster.py``
UNLISTED = "-unlisted"  # the suffix of the directories of ``_unlisted.py``
LONGEST_FILE_NAME = 200  # characters of a file's name; a longer node name is hashed
# Seconds after which another change gives the directory another modification time.
MTIME_RESOLUTION = 1.0
LOCKED = "\n"  # follows an entry whose file is locked
NO_LOCKS = (errno.ENOLCK, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL)
FOR_WEB_WORKERS = '. Workers of a web server get one with node="web" of asgi.lifespan'


class NoDirectory(NodeError):
    """None of the user's directories can be written to, as on a read-only file system."""

    def __init__(self, why: str) -> None:
        super().__init__(why)
        self.why = why

    def __str__(self) -> str:
        advice = "set TMPDIR to a writable folder, or give directory="
        return f"nodes cannot find each other here ({self.why}); {advice}"


def user_paths() -> list[Path]:
    """The directories of this user's nodes, or those that replace them in a run of pytest."""
    suffix, *places = os.environ.get(TEST_RUN_VARIABLE, "").split(os.pathsep)
    return [x.with_name(x.name + suffix) if str(x.parent) in places else x for x in _usual_paths()]


def outside_test_run(name: str) -> Entry | None:
    """The entry of a node in the directories that a run of pytest has replaced, if there is one."""
    if os.environ.get(TEST_RUN_VARIABLE):
        for path in sorted({*_usual_paths()} - {*user_paths()}):
            with contextlib.suppress(OSError, NodeError):
                if os.path.isdir(path) and (entry := Directory(path).get(name)) is not None:
                    return entry
    return None


def _usual_paths() -> list[Path]:
    """The directories of this user's nodes. The one in the runtime directory comes first.

    Login sessions have a runtime directory, which cron, ``su`` and system services do not know.
    Each node is therefore entered there and below the directory of temporary files. A service that
    may not enter the former, as under systemd's ``ProtectHome=yes``, uses only the latter.
    """
    runtime = os.environ.get("XDG_RUNTIME_DIR")
    places = [Path(runtime)] if runtime else []
    with contextlib.suppress(OSError):  # raised if no directory is writable
        places.append(_temporary())
    if not runtime and "TMPDIR" not in os.environ:  # a program with its own TMPDIR stays separate
        session = session_folder()
        places += [session] if os.path.isdir(session) else []
    return [place / f"otpy-nodes-{user_id()}" for place in dict.fromkeys(places)]


def _temporary() -> Path:
    """The directory of temporary files. Raises ``OSError`` if there is none."""
    if "tempfile" not in sys.modules:  # its import takes 5 ms, and no program has set ``tempdir``
        for place in (*map(os.environ.get, ("TMPDIR", "TEMP", "TMP")), "/tmp"):
            if place and os.path.isdir(place) and os.access(place, os.W_OK | os.X_OK):
                return Path(os.path.abspath(place))
    import tempfile

    return Path(tempfile.gettempdir())


def user_directories(suffix: str = "") -> "list[Directory]":
    """The usable directories of ``user_paths``. Raises ``NoDirectory`` if there is none.

    ``suffix`` is appended to the name of each directory.
    """
    usable: list[Directory] = []
    failures: list[str] = []
    for path in (one.with_name(one.name + suffix) for one in user_paths()):
        try:
            directory = Directory(path)
        except (OSError, NodeError) as error:
            failures.append(str(error))
            continue
        if os.access(path, os.W_OK):
            usable.append(directory)
        else:
            failures.append(f"{path} cannot be written to")
    if not usable:
        raise NoDirectory("; ".join(failures) or "no directory can be written to")
    return usable


class _EntryFile(msgspec.Struct, frozen=True):
    file: Path
    text: str
    entry: Entry

    def runs(self) -> bool:
        pid = self.entry.pid
        if self.text.endswith(LOCKED) or pid == os.getpid():
            try:
                return is_locked(self.file)
            except FileNotFoundError:
                return False
            except OSError:
                pass  # locks or the file cannot be used, so only the pid is left to check
        return process_exists(pid)


class Directory:
    """The table of nodes, as files that are replaced atomically."""

    def __init__(self, path: str | Path | None = None) -> None:
        given = checked_path("directory", path) if path is not None else user_paths()[0]
        self.path = given.absolute()  # the program may change its current directory
        self._make()
        self._read_at: int | None = None  # the directory's modification time at the last read
        self._files: list[_EntryFile] = []
        self._own: dict[Entry, FileLock] = {}  # added here, with the locks of their files
        self._changing = threading.Lock()  # held while an entry of ``_own`` is removed or restored

    def _make(self) -> None:
        """Create the directory if it is missing. Raises ``OSError`` and ``NodeError``."""
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        made = self.path.lstat()
        # Another user may have created it in a shared /tmp, to direct nodes to a wrong address.
        if made.st_uid != user_id() or not stat.S_ISDIR(made.st_mode):
            raise NodeError(f"{self.path} belongs to another user; give another directory")

    def _file(self, name: str) -> Path:
        text = quote(name, safe="@")
        if len(text) > LONGEST_FILE_NAME:
            text = hashlib.sha256(name.encode()).hexdigest()
        return self.path / f"{text}.json"

    def add(self, entry: Entry) -> None:
        """Enter a node. Raises ``NodeNameTaken`` while another live process has the name.

        The entry of a node of this OS process stays locked until it is removed.
        """
        self._check_free(entry)
        file = self._file(entry.name)
        draft = _temporary_path(file)
        lock = FileLock(draft)
        try:
            text = json.dumps(asdict(entry))
            draft.touch(0o600)
            draft.write_text(text + LOCKED)  # first, because a lock may keep writers out
            if entry.pid != os.getpid() or not _lock(lock):
                draft.write_text(text)
            try:
                rename_to_new(draft, file)
            except OSError:
                self._check_free(entry)
                replace_file(draft, file)
        except BaseException:
            draft.unlink(missing_ok=True)
            lock.leave()
            raise
        before = self._own.pop(entry, None)
        self._own[entry] = lock
        if before is not None:
            before.leave()

    def _check_free(self, entry: Entry) -> None:
        holder = self.get(entry.name)
        if holder is not None and (holder.pid, holder.port) != (entry.pid, entry.port):
            raise NodeNameTaken(
                f"{entry.name} runs already, as process {holder.pid} on port {holder.port}; each "
                f"node needs a name of its own{FOR_WEB_WORKERS}"
            )

    def remove(self, entry: Entry) -> None:
        """Remove the entry of a node, unless another node has the name by now."""
        with self._changing:
            held = self._read(self._file(entry.name))
            if held is not None and held.entry == entry:
                remove_file(held.file)
            lock = self._own.pop(entry, None)
            if lock is not None:
                lock.leave()

    def _restore(self) -> None:
        """Write the files of this OS process's nodes again that somebody has removed."""
        with self._changing:
            for entry in list(self._own):
                if entry.pid == os.getpid() and not os.path.exists(self._file(entry.name)):
                    with contextlib.suppress(NodeNameTaken):
                        self.add(entry)

    def get(self, name: str) -> Entry | None:
        """The entry of a live node; None if there is none."""
        return self._alive(self._file(name))

    def all(self) -> list[Entry]:
        """The entries of all live nodes, sorted by name. The files are read if one has changed."""
        if not self.path.exists():
            self._make()
        changed = self.path.stat().st_mtime_ns
        if changed != self._read_at:
            self._restore()
            read = [self._read(file) for file in sorted(self.path.glob("*.json"))]
            self._files = [held for held in read if held is not None]
            # Another change at nearly the same instant may not change the modification time.
            settled = abs(clocks.unix_time() - changed / 1e9) > MTIME_RESOLUTION
            self._read_at = changed if settled else None
        found = [
            held.entry if held.runs() else self._alive(held.file)  # a new node may have the name
            for held in self._files
        ]
        return [entry for entry in found if entry is not None]

    def _read(self, file: Path) -> _EntryFile | None:
        with contextlib.suppress(OSError, ValueError, TypeError):
            text = when_free(file.read_text)
            entry = Entry(**json.loads(text))
            return _EntryFile(file, text, entry) if entry.pid > 0 else None
        return None

    def _alive(self, file: Path) -> Entry | None:
        held = self._read(file)
        if held is None:
            return None
        if not held.runs():
            _clear(held)
            return None
        return held.entry


def _temporary_path(file: Path) -> Path:
    return file.with_suffix(f".{os.getpid()}-{secrets.token_hex(4)}")


def _lock(lock: FileLock) -> bool:
    """Lock a file; False if the file system has no locks. Raises any other ``OSError``."""
    try:
        return lock.take()
    except OSError as error:
        if error.errno not in NO_LOCKS:
            raise
        return False


def _clear(dead: _EntryFile) -> None:
    """Remove the file of a node that has ended, unless a new node has just replaced it."""
    moved = _temporary_path(dead.file)
    with contextlib.suppress(OSError):  # another node has removed it, or it cannot be removed
        dead.file.replace(moved)
        if moved.read_text() != dead.text:
            with contextlib.suppress(FileExistsError):
                rename_to_new(moved, dead.file)
        remove_file(moved)


def directory_of(environment: Mapping[str, str]) -> Path | None:
    """Return the folder that ``OTPY_DIRECTORY`` names, as for ``otpy run``; None without one."""
    text = environment.get(DIRECTORY_VARIABLE, "")
    return typed_path(text) if trimmed(text) else None
