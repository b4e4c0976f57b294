"""Files that survive a power cut."""

import os
import sys
from contextlib import suppress
from pathlib import Path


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
            os.link(draft, path)  # unlike a rename, it fails if the file exists
        except OSError:  # many network drives have no hard links; a crash may leave it empty there
            path.touch(0o600, exist_ok=False)
            os.replace(draft, path)
    finally:
        Path(draft).unlink(missing_ok=True)
    sync_folder(path.parent)


def sync_file(descriptor: int) -> None:
    """Sync an open file to the disk."""
    if sys.platform == "darwin":  # where ``fsync`` leaves the data in the cache of the drive
        import fcntl

        with suppress(OSError):  # not every file system has it
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
    os.fsync(descriptor)


def sync_folder(directory: Path) -> None:
    """Sync the entries of a directory to the disk."""
    entry = os.open(directory, os.O_RDONLY)
    try:
        sync_file(entry)
    finally:
        os.close(entry)
