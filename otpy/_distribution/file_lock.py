"""Locks on files, held by this OS process alone and not by its forked children.

The kernel releases a lock when the process ends, even if it is killed. A lock therefore proves that
its holder is running. A pid does not prove that, because pids are reused, and in a container the
program has the same pid each time.
"""

import os
from pathlib import Path

from otpy._system.forks import register_at_fork
from otpy._system.locks import close_locked, open_locked
from otpy._system.thread_locks import RLock


class FileLock:
    """A lock on the file that is at ``path`` when the lock is taken. It stays after a rename."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file: int | None = None

    def take(self) -> bool:
        """Lock the file, which is created if it is missing; False if it has another holder.

        The other holder may be in this OS process or in another one. A second call does nothing.
        Raises ``OSError``, also if the file system has no locks.
        """
        with _CHANGING:
            if self._file is None:
                self._file = open_locked(self.path)
                if self._file is not None:
                    _TAKEN.add(self)
        return self._file is not None

    def leave(self) -> None:
        with _CHANGING:
            file, self._file = self._file, None
            if file is None:
                return
            _TAKEN.remove(self)
            close_locked(file)

    def forget(self) -> None:
        """Close the copy in a forked child. The file stays locked by the parent."""
        if self._file is not None:
            os.close(self._file)
            self._file = None


_TAKEN: set[FileLock] = set()
# Prevents a fork between taking a lock and adding it to the set: the child would keep the lock.
_CHANGING = RLock()


def _forked() -> None:
    """Forget all locks in a forked child, so that they end with the parent."""
    for lock in _TAKEN:
        lock.forget()
    _TAKEN.clear()
    _CHANGING.release()


register_at_fork(
    before=_CHANGING.acquire, after_in_parent=_CHANGING.release, after_in_child=_forked
)
