"""A second record of how far each member of a store has come.

A log whose end is cut off looks like one whose last write was torn. Only a record elsewhere tells
them apart. This file is written after the writes that it describes were synced and acknowledged,
and is not synced itself. So it delays no answer, and after any crash it claims at most what the
database must have. A record that is missing or torn claims nothing.
"""

import os
import zlib
from pathlib import Path
from struct import Struct
from typing import NamedTuple

from otpy._system.files import BINARY, write_at
from otpy.ra._machines.state import Stored, Write

HEADER = b"otpy raft progress 1\n"
RECORD = Struct("<4Q?")
SIZE = RECORD.size + 4  # with its checksum


class Reached(NamedTuple):
    """The progress of the member with a number.

    ``last`` is its latest entry of ``term``, or 0. No entry of a member's own term is replaced.
    """

    number: int
    term: int
    commit: int
    last: int
    voted: bool

    @classmethod
    def of(cls, number: int, stored: Stored) -> "Reached":
        """Return how far a member on the disk has come."""
        snapshot, entries = stored.snapshot, stored.entries
        last_term = entries[-1][0] if entries else snapshot.term
        last = snapshot.index + len(entries) if last_term == stored.term else 0
        return cls(number, stored.term, stored.commit, last, stored.vote is not None)

    def is_behind(self, other: "Reached") -> bool:
        if self.term != other.term:
            return self.term < other.term or self.commit < other.commit
        return self.commit < other.commit or self.last < other.last or self.voted < other.voted


class Progress:
    def __init__(self, path: Path) -> None:
        self.path = path
        self._file: int | None = None
        self._records: dict[int, tuple[int, Reached]] = {}  # with their places in the file
        self._data = bytearray()
        self._changed: list[int] = []  # places

    def read(self) -> list[Reached]:
        """Return the records that are whole. Raises ``OSError``."""
        data = self.path.read_bytes() if self.path.exists() else b""
        if not data.startswith(HEADER):
            return []
        records = [data[at : at + SIZE] for at in range(len(HEADER), len(data) - SIZE + 1, SIZE)]
        return [Reached(*RECORD.unpack(one[:-4])) for one in records if one == _sealed(one[:-4])]

    def begin(self, members: list[Reached]) -> None:
        self.close()
        self._records, self._data = {}, bytearray(HEADER)
        for one in members:
            self.put(one)
        self._file = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | BINARY, 0o600)
        self._changed.append(0)
        self.flush()

    def put(self, reached: Reached) -> None:
        """Change the record of a member, for the next ``flush``."""
        known = self._records.get(reached.number)
        place = len(self._data) if known is None else known[0]
        self._records[reached.number] = (place, reached)
        self._data[place : place + SIZE] = _sealed(RECORD.pack(*reached))
        self._changed.append(place)

    def note(self, number: int, write: Write) -> None:
        """Change the record of a member by a write that is on the disk."""
        known = self._records.get(number)
        last = known[1].last if known is not None and known[1].term == write.term else 0
        if write.entries and write.entries[-1][0] == write.term:
            last = write.first + len(write.entries) - 1
        elif write.received or write.first <= last:
            last = 0
        self.put(Reached(number, write.term, write.commit, last, write.vote is not None))

    def flush(self) -> None:
        changed, self._changed = self._changed, []
        if changed and self._file is not None:
            first = min(changed)
            try:
                write_at(self._file, self._data[first : max(changed) + SIZE], first)
            except OSError:
                pass  # a full disk: the older records are still true

    def close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            os.close(file)


def _sealed(record: bytes) -> bytes:
    return record + zlib.crc32(record).to_bytes(4, "little")
