"""Writing, renaming and syncing files."""

import errno
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import BinaryIO

BINARY: int = getattr(os, "O_BINARY", 0)  # without this flag Windows changes the ends of lines
SQLITE_WITHOUT_LOCKS = "win32-none" if sys.platform == "win32" else "unix-none"  # a ``vfs``
BUSY_ATTEMPTS = 50 if sys.platform == "win32" else 0
BUSY_PAUSE = 0.01  # seconds
# After these errors, the sync of a folder may have lost data. Other errors mean that the drive
# cannot sync folders, or that the user may not list this one.
DISK_ERRORS = (errno.EIO, errno.ENOSPC)


def when_free[T](operation: Callable[[], T]) -> T:
    """Call a function that needs a file which another program may have open for a moment.

    Windows neither renames nor deletes a file while a node or a virus scanner reads it, and does
    not open one that is being renamed.
    """
    for _ in range(BUSY_ATTEMPTS):
        try:
            return operation()
        except PermissionError:
            time.sleep(BUSY_PAUSE)
    return operation()


def replace_file(source: Path, target: Path) -> None:
    """Rename a file, also if the target exists. Raises ``OSError``."""
    when_free(lambda: source.replace(target))


def remove_file(path: Path) -> None:
    """Delete a file, if it exists. Raises ``OSError``."""
    when_free(lambda: path.unlink(missing_ok=True))


def rename_to_new(source: Path, target: Path) -> None:
    """Rename a file. Raises ``OSError`` if the target exists, or the disk has no hard links."""
    if sys.platform == "win32":
        when_free(lambda: source.rename(target))
    else:
        os.link(source, target)
        source.unlink()


def write_new(path: Path, data: bytes) -> None:
    """Create a private file that is whole or absent. Raises ``OSError``, also if it exists."""
    import tempfile  # its import would delay the start of every node

    descriptor, draft = tempfile.mkstemp(dir=path.parent, prefix=".otpy-")
    try:
        with open(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            sync_file(descriptor)
        try:
            rename_to_new(Path(draft), path)
        except OSError:  # many network drives have no hard links; a crash may leave it empty there
            path.touch(0o600, exist_ok=False)
            os.replace(draft, path)
    finally:
        Path(draft).unlink(missing_ok=True)
    sync_folder(path.parent)


def make_folder(directory: Path, parents_mode: int = 0o777) -> None:
    """Create a private directory, unless it exists, and sync its entry in the parent.

    Missing parents are created with ``parents_mode``. A parent belongs to the user, who may not be
    allowed to list it, or may keep it on a network drive that cannot sync directories. Such a
    parent is not synced. Raises ``OSError``.
    """
    missing = list(takewhile(lambda one: not one.is_dir(), (directory, *directory.parents)))
    for one in reversed(missing):
        one.mkdir(mode=0o700 if one == directory else parents_mode, exist_ok=True)
        try:
            sync_folder(one.parent)
        except OSError as error:
            if error.errno in DISK_ERRORS:
                with suppress(OSError):  # or the next start would find the folder, and not sync it
                    one.rmdir()
                raise


def sync_file(descriptor: int) -> None:
    if sys.platform == "darwin":  # where ``fsync`` leaves the data in the cache of the drive
        import fcntl

        with suppress(OSError):  # not every file system has it
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
    os.fsync(descriptor)


def sync_folder(directory: Path) -> None:
    """Sync the entries of a directory to the disk. Windows has no way to do that."""
    if sys.platform == "win32":
        return
    entry = os.open(directory, os.O_RDONLY)
    try:
        sync_file(entry)
    finally:
        os.close(entry)


def write_at(descriptor: int, data: bytes | bytearray, offset: int) -> None:
    """Write to a position of a file that only one thread uses."""
    if sys.platform == "win32":
        os.lseek(descriptor, offset, os.SEEK_SET)
        os.write(descriptor, data)
    else:
        os.pwrite(descriptor, data, offset)


def allocate(file: BinaryIO, size: int) -> None:
    """Make an empty file take ``size`` bytes of the disk. Raises ``OSError``."""
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(file.fileno(), 0, size)
    else:
        file.write(bytes(size))


def is_mounted_read_only(path: Path) -> bool:
    return sys.platform != "win32" and bool(os.statvfs(path).f_flag & os.ST_RDONLY)
