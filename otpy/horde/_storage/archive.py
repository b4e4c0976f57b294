"""The receipts that have left the rows of their keys. Each is a row of the table ``otpy_keys``.

Their ids begin like those of another horde, so no query for keys meets them, and they outlive their
keys. ``alarm`` is the time at which a receipt expires. That of a saved request is *held* until its
sender no longer has the request: ``identity`` names both, and ``alarm`` is the time to ask.
"""

import time
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Literal, NamedTuple

import msgspec

from otpy.horde._storage._machines.books import Receipt, Sender
from otpy.horde._storage.batches import by_halves
from otpy.horde._storage.sql import TIMEOUT, Change, Dialect, RowRefused, listed
from otpy.horde._storage.table import Table, _digest, _readable, _timestamp
from otpy.terms.errors import StoreError

RETENTION = 24 * 3600.0  # seconds
HOLD_TIME = 3600.0  # seconds between two questions to a sender
LOCK_WAIT = 1.0  # seconds for another writer of a receipt to commit
LOCK_PAUSE = 0.02  # seconds between two attempts meanwhile
FORMAT = "otpy receipt 1"
OPEN = "open"  # the tag of a receipt without a reply
DONE = "done"
_STATE = msgspec.msgpack.Decoder(tuple[Literal["otpy receipt 1"], Receipt])
Lookup = tuple[bytes, Sequence[str]]  # the identity of a key's row, and the ids of requests
Entry = tuple[bytes, Mapping[str, Receipt]]  # the same with their receipts


class Hold(NamedTuple):
    """The request for which a receipt is held."""

    sender: Sender
    request_id: str


_HOLD = msgspec.msgpack.Decoder(Hold)


def _prefix(table: Table) -> str:
    return _digest(f"receipts of {table._horde_id}".encode(), 16)


def _row_id(prefix: str, identity: bytes, request_id: str) -> str:
    return prefix + _digest(identity + request_id.encode(), 56)


def row_ids(table: Table, identity: bytes, request_ids: Sequence[str]) -> list[str]:
    """Return the ids that the rows of some receipts of a key would have."""
    prefix = _prefix(table)
    return [_row_id(prefix, identity, id_) for id_ in request_ids]


def find(table: Table, lookups: Sequence[Lookup]) -> list[dict[str, Receipt | None] | StoreError]:
    """Return the receipts for each lookup, all in one query."""
    prefix = _prefix(table)
    groups = [{id_: _row_id(prefix, identity, id_) for id_ in ids} for identity, ids in lookups]
    wanted = listed(row for group in groups for row in group.values())
    with table._request() as sql:
        states: dict[str, bytes] = dict(sql.ask(f"SELECT id, state FROM otpy_keys WHERE {wanted}"))
    return [_decoded(group, states) for group in groups]


def _decoded(
    rows: dict[str, str], states: dict[str, bytes]
) -> dict[str, Receipt | None] | StoreError:
    try:
        return {
            id_: _STATE.decode(states[row])[1] if row in states else None
            for id_, row in rows.items()
        }
    except (msgspec.DecodeError, UnicodeError, TypeError) as error:
        return RowRefused(f"the table otpy_keys has a receipt that cannot be read: {error}")


def add(table: Table, entries: Sequence[Entry]) -> list[StoreError | None]:
    """Make sure that the archive has the receipts of some keys; return the error for each key."""
    with table._request() as sql:
        groups = [
            [_insert(table, sql, identity, *one) for one in receipts.items()]
            for identity, receipts in entries
        ]
        changes: dict[str, Change] = {}
        for change in chain(*groups):
            if change.id not in changes or change.tag == DONE:
                changes[change.id] = change
        errors = _unsaved(sql, sorted(changes.values()))
    return [next((errors[x.id] for x in group if x.id in errors), None) for group in groups]


def _unsaved(sql: Dialect, changes: list[Change]) -> dict[str, StoreError]:
    """Insert or complete the rows of receipts; return the errors by id.

    A write skips the rows that another program is archiving, so it is repeated until that commits.
    """
    until = time.monotonic() + TIMEOUT
    written, rest = _attempt(sql, changes, until)
    locked_until = time.monotonic() + LOCK_WAIT
    while any(one.id not in written for one in rest) and time.monotonic() < locked_until:
        time.sleep(LOCK_PAUSE)
        written, rest = _attempt(sql, rest, until)
    return {
        one.id: StoreError(f"a receipt was not saved: {written.get(one.id, 'its row is locked')}")
        for one in rest
    }


def _attempt(
    sql: Dialect, changes: list[Change], until: float
) -> tuple[dict[str, bool | StoreError], list[Change]]:
    """Return the outcomes of the writes, and the changes that the table still lacks."""
    written = by_halves(sql, changes, {}, until)
    rest = [one for one in changes if written.get(one.id) is not True]
    if not rest:
        return written, []
    written |= by_halves(sql, [x._replace(expected=OPEN) for x in rest if x.tag == DONE], {}, until)
    ids = listed(one.id for one in rest)
    tags = dict[str, str](sql.ask(f"SELECT id, tag FROM otpy_keys WHERE {ids}"))
    return written, [one for one in rest if tags.get(one.id) not in (DONE, one.tag)]


def _insert(table: Table, sql: Dialect, identity: bytes, id_: str, receipt: Receipt) -> Change:
    prefix = _prefix(table)
    sender = receipt.sender
    return Change(
        id=_row_id(prefix, identity, id_),
        expected=None,
        state=msgspec.msgpack.encode((FORMAT, receipt)),
        tag=OPEN if receipt.reply is None else DONE,
        alarm=_time(sql, receipt.at + (RETENTION if sender is None else HOLD_TIME)),
        failures=0,
        identity=b"" if sender is None else msgspec.msgpack.encode(Hold(sender, id_)),
        horde=_readable(f"receipts of {table.horde}", sql),
        class_name=FORMAT,
        key_text="",
        horde_id=prefix,
    )


def _time(sql: Dialect, seconds: float) -> str:
    return _timestamp(seconds, 1) + sql.zone


def expire(table: Table, wall: float, limit: int) -> tuple[int, dict[str, Hold | None]]:
    """Go through a page of due receipts. Return its length, and the held ones, which stay."""
    with table._request() as sql:
        now = _time(sql, wall)
        rows = sql.ask(
            f"SELECT id, identity FROM otpy_keys {sql.by_alarm} WHERE horde_id = :horde AND "
            f"alarm <= :now ORDER BY alarm LIMIT {limit:d}",
            horde=_prefix(table),
            now=now,
        )
        if expired := [id_ for id_, hold in rows if not hold]:
            # With a plain comparison, the planner might walk through the whole index of alarms.
            is_due = "COALESCE(alarm <= :now, FALSE)"
            sql.ask(f"DELETE FROM otpy_keys WHERE {is_due} AND {listed(expired)}", now=now)
    return len(rows), {id_: _hold(hold) for id_, hold in rows if hold}


def _hold(data: bytes) -> Hold | None:
    try:
        return _HOLD.decode(data)
    except (msgspec.DecodeError, UnicodeError, TypeError):
        return None


def renew(table: Table, wall: float, held: Sequence[str], released: Sequence[str]) -> None:
    """Hold some receipts further. Released ones last until no copy of a request is accepted."""
    with table._request() as sql:
        update = "UPDATE otpy_keys SET alarm = :at"
        if held:
            sql.ask(f"{update} WHERE {listed(held)}", at=_time(sql, wall + HOLD_TIME))
        if released:
            statement = f"{update}, identity = :nobody WHERE {listed(released)}"
            sql.ask(statement, at=_time(sql, wall + RETENTION), nobody=b"")
