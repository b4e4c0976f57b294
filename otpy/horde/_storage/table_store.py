"""The saves of one key in the horde's table.

A version is the tag of a write, or None while the key has no row. So after a failed write, the row
says whether that write has arrived.
"""

from collections.abc import Iterable
from typing import Any

from otpy.distribution.codec import DecodeError, decode_exact, encode_stored
from otpy.horde._key_values import KeyedChild
from otpy.horde._storage._machines.gate import NO_ALARM, Alarm, Snapshot
from otpy.horde._storage.queue import Kind
from otpy.horde._storage.row_checks import RowChecks
from otpy.horde._storage.store import Known, Loaded, Maybe, Refused, Resumed, Store, Superseded
from otpy.horde._storage.table import MAX_STATE, Row, RowRefused, Write
from otpy.terms.errors import NotSendable


class TableStore(Store):
    """The row of one process."""

    is_table = True

    def __init__(self, checks: RowChecks, child: KeyedChild, identity: bytes) -> None:
        super().__init__(Known(None))
        self.checks = checks
        self.queue = checks.queue
        self.child = child
        self.identity = identity
        self.tag = ""  # the tag of this process's attempts on the known version

    def load(self) -> Loaded | None:
        row = self._read()
        if row is None:
            return None
        try:
            state = decode_exact(row.state)
        except DecodeError as error:
            raise Refused(f"the stored state cannot be read: {error}") from None
        self.known = Known(row.tag)
        return Loaded(state, Alarm(row.alarm, row.failures), row.state)

    def encoded(self, state: Any) -> bytes:
        try:
            data = encode_stored(state)
        except NotSendable as error:
            raise Refused(f"{error}; define hand_off(state) to return the part to save") from None
        if len(data) > MAX_STATE:
            raise Refused(f"the state has {len(data):,} bytes, and the limit is {MAX_STATE:,}")
        return data

    def save(self, snapshot: Snapshot, live: Maybe) -> None:
        self._write(snapshot.data, snapshot.alarm)

    def delete(self) -> None:
        self._write(None, NO_ALARM)

    def is_outdated(self) -> bool:
        """Return whether another process has changed the row. Raises ``StoreError``."""
        return self.checks.tag(self.identity) not in (self.known.version, *self.known.attempts)

    def knowledge(self, known: Known, alarm: Alarm, earlier: Iterable[Any]) -> tuple[Any, ...]:
        return None, (*known, *alarm)

    def resume(self, knowledge: tuple[Any, ...]) -> Resumed | None:
        match knowledge:
            case (None, (tag, attempts, at, failures, *_)):
                self.known = Known(tag, attempts)
                return Resumed(Alarm(at, failures))
            case _:
                return None

    def _write(self, data: bytes | None, alarm: Alarm) -> None:
        while True:
            version, attempts = self.known
            if self.tag not in attempts:
                last = int(self.tag, 16) if self.tag else self.queue.node.entropy.getrandbits(127)
                self.tag = f"{last + 1:032x}"
                self.known = Known(version, (*attempts, self.tag))
            row = None if data is None else Row(data, self.tag, *alarm)
            if self._ask("write", Write(self.identity, self.child, version, row)):
                break
            found = self._read()
            if found is None and row is None:
                break
            if found is None or found.tag not in self.known.attempts:
                raise Superseded(f"its row was {'deleted' if found is None else 'changed'}")
            self.known = Known(found.tag)  # only the answer to an earlier attempt was lost
        self.known = Known(row and row.tag)

    def _read(self) -> Row | None:
        row: Row | None = self._ask("load", self.identity)
        return row

    def _ask(self, kind: Kind, subject: Any) -> Any:
        try:
            return self.queue.ask(kind, self.new_job(subject))
        except RowRefused as error:
            raise Refused(str(error)) from None
        finally:
            self.job = None
