"""Locks on files, which the system releases when their holder ends.

``open_locked`` creates a missing file, and returns a descriptor, or None if the file has another
holder. Others can read, rename and delete a locked file. All functions raise ``OSError``.
"""

import os
import sys
from pathlib import Path

if sys.platform == "win32":
    # The lock is a handle that admits no other writer. A file that is opened in the usual way, as
    # ``msvcrt.locking`` needs it, could not be renamed.
    import _winapi
    import msvcrt

    SHARE_READ_AND_DELETE = 5
    OPEN_ALWAYS = 4
    SHARING_VIOLATION = 32

    def _open_without_writers(path: Path, access: int, mode: int) -> int | None:
        try:
            handle = _winapi.CreateFile(str(path), access, SHARE_READ_AND_DELETE, 0, mode, 0, 0)
        except OSError as error:
            if error.winerror == SHARING_VIOLATION:
                return None
            error.filename = str(path)
            raise
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)

    def open_locked(path: Path) -> int | None:
        return _open_without_writers(path, _winapi.GENERIC_WRITE, OPEN_ALWAYS)

    def close_locked(file: int) -> None:
        os.close(file)

    def is_locked(path: Path) -> bool:
        file = _open_without_writers(path, _winapi.GENERIC_READ, _winapi.OPEN_EXISTING)
        if file is not None:
            os.close(file)
        return file is None

else:
    import fcntl

    def open_locked(path: Path) -> int | None:
        file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            # Not lockf, whose lock ends when this OS process closes any descriptor of the file.
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(file)
            return None
        except BaseException:
            os.close(file)
            raise
        return file

    def close_locked(file: int) -> None:
        try:
            # Closing is not enough if a child was just forked and has not closed its copy yet.
            fcntl.flock(file, fcntl.LOCK_UN)
        finally:
            os.close(file)

    def is_locked(path: Path) -> bool:
        file = os.open(path, os.O_RDONLY)
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)  # shared, so that checks can overlap
        except BlockingIOError:
            return True
        finally:
            os.close(file)
        return False
