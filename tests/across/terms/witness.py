"""The file in which all OS processes of a play record what they do, in the order of doing it."""

import os
import time
from collections import defaultdict
from functools import cache, partial

import msgspec


class Record(msgspec.Struct, array_like=True, frozen=True):
    cell: int
    kind: str  # "begin", "callback", "step", "held", "commit", "refused", "ended" and so on
    role: str = ""
    worker: str = ""  # one run of ``init`` or ``elected``, with all that it has started
    term: str = ""
    node: str = ""
    pid: str = ""
    os_pid: int = 0
    is_valid: bool = True  # what the lease says, if there is one
    at: float = msgspec.field(default_factory=time.monotonic)  # 0 if it was prepared long before


@cache
def descriptor(folder):
    return os.open(f"{folder}/records", os.O_WRONLY | os.O_APPEND)


def writer(folder, record):
    """Return a function that writes the record. It has no Python code that could be interrupted."""
    return partial(os.write, descriptor(folder), msgspec.json.encode(record) + b"\n")


def write(folder, record):
    writer(folder, record)()


class Witness:
    """Reads the records, and keeps them by cell."""

    def __init__(self, folder):
        (folder / "records").touch()
        self.path, self.position = folder / "records", 0
        self.records = defaultdict(list)
        self.decoder = msgspec.json.Decoder(Record)

    def read(self):
        with self.path.open("rb") as file:
            file.seek(self.position)
            lines, newline, _ = file.read().rpartition(b"\n")
        self.position += len(lines + newline)
        for record in self.decoder.decode_lines(lines):
            timed = record if record.at else msgspec.structs.replace(record, at=time.monotonic())
            self.records[record.cell].append(timed)
