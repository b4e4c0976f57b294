"""A file that keeps some of the disk free, so that data can be deleted when the disk is full.

A database needs space to delete anything: it first writes down what will change.
"""

from pathlib import Path

from otpy._system.files import allocate, remove_file


class Reserve:
    """The file. ``size`` is in bytes."""

    def __init__(self, path: Path, size: int) -> None:
        self.path, self.size = path, size

    def keep(self) -> bool:
        """Take the space, if it is there; return whether it is taken."""
        if self.path.exists() and self.path.stat().st_size >= self.size:
            return True
        try:
            with self.path.open("wb") as file:
                allocate(file, self.size)
        except OSError:
            self.give_back()  # what is left belongs to those who need it now
            return False
        return True

    def give_back(self) -> None:
        """Make room for others."""
        remove_file(self.path)
