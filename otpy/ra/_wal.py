"""A check of SQLite's write-ahead log that leaves the file as it is.

SQLite takes *any* damage in this log for its torn end, forgets what follows, and deletes the file
when it closes. So the log is read here first, by the rules of https://sqlite.org/fileformat2.html.

- Each commit is synced before the next one begins. Hence anything behind a commit that SQLite would
  not read proves that this commit was acknowledged.
- Only frames of the present round count. After each checkpoint SQLite writes over the log from its
  beginning, with another salt in the head of the file and in each frame.
- The head is synced before the first frame is written.
"""

from dataclasses import dataclass
from pathlib import Path
from struct import unpack

from otpy.ra._errors import DamagedData

PAGE, HEADER, FRAME = 4096, 32, 24  # bytes of a page, and of the heads of the log and its frames
MAGIC = b"\x37\x7f\x06"
Sums = tuple[int, int]


@dataclass(frozen=True, slots=True)
class Wal:
    """The contents of a log: a head once SQLite has written to it, and the frames it accepts."""

    has_head: bool
    frames: int = 0


def read_wal(path: Path) -> Wal:
    """Read a log. Raises ``DamagedData`` if it proves that a commit is lost, and ``OSError``."""
    if not path.exists():
        return Wal(False)
    with path.open("rb") as file:
        head = file.read(HEADER)
        if not _is_whole(head):
            file.seek(0)
            while block := file.read(1 << 20):
                if block.count(0) < len(block):
                    raise DamagedData(f"{path} is damaged in its first {HEADER} bytes")
            return Wal(False)
        order, salt = _order(head), head[16:24]
        sums: Sums | None = unpack(">2I", head[24:])  # None from the first bad frame on
        number = accepted = lost = 0
        while len(frame := file.read(FRAME + PAGE)) == FRAME + PAGE:
            number += 1
            if frame[8:16] != salt:
                sums = None
                continue
            if lost:
                raise DamagedData(
                    f"{path} is damaged after frame {accepted}, and the commit at frame {lost} "
                    "was acknowledged"
                )
            if sums is not None:
                sums = _summed(frame[:8] + frame[FRAME:], order, sums)
                if sums != unpack(">2I", frame[16:FRAME]):
                    sums = None
            if any(frame[4:8]):  # it ends a transaction
                accepted, lost = (accepted, number) if sums is None else (number, 0)
    return Wal(True, accepted)


def _order(head: bytes) -> str:
    """Return the order of the bytes for checksums, as the writer of the log chose it."""
    return ">" if head[3] & 1 else "<"


def _is_whole(head: bytes) -> bool:
    if len(head) < HEADER or not head.startswith(MAGIC):
        return False
    return _summed(head[:24], _order(head), (0, 0)) == unpack(">2I", head[24:])


def _summed(data: bytes, order: str, sums: Sums) -> Sums:
    first, second = sums
    words = iter(unpack(f"{order}{len(data) // 4}I", data))
    for one, other in zip(words, words, strict=True):
        first = (first + one + second) & 0xFFFFFFFF
        second = (second + other + first) & 0xFFFFFFFF
    return first, second
