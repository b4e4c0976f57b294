"""Records of the work that the nodes of a drill do by themselves, such as the run of a job.

All nodes append to one file of the drill. A record is one line of JSON and one ``write``, so it
survives ``kill -9`` and needs no network. Its time is that of ``time.monotonic``, which all OS
processes of a machine share.
"""

import json
import os
import secrets
import threading
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from otpy._system import clocks
from otpy.terms.texts import text_of, type_name

VARIABLE = "OTPY_DRILL"  # a node's variable with the file, the host and the node, as JSON
Key = str | int | None


@dataclass(slots=True)
class Record:
    """A piece of work that the OS process ``pid`` has recorded.

    It began at ``at``. ``ended`` is None while a ``recording`` block runs, and stays None if its OS
    process ends first. ``error`` is the text of the exception that ended the block.
    """

    kind: str
    key: Key
    at: float
    ended: float | None = None
    host: str = ""
    node: str = ""
    pid: int = 0
    error: str | None = None
    details: dict[str, Any] = field(default_factory=dict[str, Any])


def key_of(value: object) -> Key:
    """Return the key under which a value is recorded: an int or None as it is, else its ``str``."""
    return value if value is None or isinstance(value, int) else str(value)


def record(kind: str, key: object = None, /, **details: Any) -> None:
    """Tell a drill that this node has done a piece of work. Outside a drill, do nothing.

    Your test finds the records with ``Drill.watch``, under the same ``kind``. ``key`` identifies
    the piece of work, such as one run of a cron job, so that the drill can notice if it is lost or
    done twice. ``details`` are stored as JSON if possible, and otherwise as their ``repr``.
    """
    now = clocks.monotonic()
    _write({"kind": kind, "key": key_of(key), "at": now, "ended": now, "details": details})


@contextmanager
def recording(kind: str, key: object = None, /, **details: Any) -> Generator[None]:
    """Record the beginning and the end of a block, as one piece of work. See ``record``.

    A drill can then count work that raised, was killed or overlapped. Outside a drill, this does
    nothing, so it can stay in your production code::

        import os
        import time

        from otpy import Leader, election
        from otpy.testing import recording

        def database_url():  # a function, because only the drill's nodes have the variable
            return os.environ["DATABASE_URL"]

        reporter = election.in_database("reporter", database_url)

        class Reporter(Leader, election=reporter, every=0.05):
            def handle_tick(self, state):
                with recording("report"):
                    time.sleep(0.01)

        def children():
            return [Reporter]

        def test_one_reporter_works_at_a_time(drill):
            d = drill(children, env={"DATABASE_URL": "sqlite:///{shared}/jobs.db"})
            reports = d.watch("report")
            reports.wait()
            d.kill(reports.records[-1].host, lambda: reports.wait(3))
            reports.count().check(failed=1, pause=15.0)  # the kill may interrupt one report
    """
    block = secrets.token_hex(8)
    begin = {"kind": kind, "key": key_of(key), "at": clocks.monotonic(), "details": details}
    _write({"begins": block, **begin})
    error = None
    try:
        yield
    except BaseException as raised:
        error = f"{type_name(raised)}: {text_of(raised)}"
        raise
    finally:
        _write({"ends": block, "ended": clocks.monotonic(), "error": error})


def _write(fields: dict[str, Any]) -> None:
    setting = os.environ.get(VARIABLE)
    if setting is not None:
        path, host, node = json.loads(setting)
        append(path, {**fields, "host": host, "node": node, "pid": os.getpid()})


def append(path: str | Path, fields: dict[str, Any]) -> None:
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    try:
        os.write(file, json.dumps(fields, default=repr).encode() + b"\n")
    finally:
        os.close(file)


class Records:
    """The reader of a file of records, which may still grow. Any thread may use it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock = threading.Lock()
        self._offset = 0
        self._by_kind: dict[str, list[Record]] = {}
        self._running: dict[str, Record] = {}

    def of(self, kind: str) -> list[Record]:
        with self._lock:
            self._read()
            return list(self._by_kind.get(kind, ()))

    def _read(self) -> None:
        if not self.path.exists():
            return
        with self.path.open("rb") as file:
            file.seek(self._offset)
            lines, newline, _ = file.read().rpartition(b"\n")
        self._offset += len(lines) + len(newline)
        for fields in map(json.loads, lines.splitlines()):
            if "ends" in fields:
                found = self._running.pop(fields["ends"])
                found.error, found.ended = fields["error"], fields["ended"]
                continue
            block = fields.pop("begins", None)
            found = Record(**fields)
            self._by_kind.setdefault(found.kind, []).append(found)
            if block is not None:
                self._running[block] = found
