"""The *archive*: older receipts of handled requests, each in its own row of ``otpy_keys``.

The ids of these rows have a prefix of their own, as if they belonged to another horde. Queries for
servers therefore never return them, and a receipt survives the deletion of its server. The column
``alarm`` has the earliest time at which the receipt may expire.

The clock of the node that sets ``alarm`` may be days off, and so may that of the node that deletes
the receipt. So a receipt is also kept until, by the database's clock, ``RETENTION`` has passed
since its ``saved_at``.

The receipt of a saved request is *held*: it does not expire while the sender may still repeat the
request. In such a row, ``identity`` names the sender and the request, and ``alarm`` is the time at
which to check the sender again.
"""

import time
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Literal, NamedTuple

import msgspec

from otpy._system import clocks
from otpy.horde._storage._machines.books import Receipt, Sender
from otpy.horde._storage.batches import by_halves
from otpy.horde._storage.sql import TIMEOUT, Change, Dialect, RowRefused, listed
from otpy.horde._storage.table import Table, _digest, _readable, _timestamp
from otpy.terms.errors import StoreError

RETENTION = 24 * 3600.0  # seconds for which a receipt is kept
MIN_AGE = int(RETENTION) + 1  # one second more, because ``saved_at`` may be rounded down
HOLD_TIME = 3600.0  # seconds between two checks of whether a sender may still repeat a request
LOCK_WAIT = 1.0  # seconds to wait for another transaction that writes the same receipt
LOCK_PAUSE = 0.02  # seconds between two attempts to write a locked receipt
FORMAT = "otpy receipt 1"
OPEN = "open"  # the tag of a receipt without a reply
DONE = "done"
_STATE = msgspec.msgpack.Decoder(tuple[Literal["otpy receipt 1"], Receipt])
Lookup = tuple[bytes, Sequence[str]]  # a server's identity, and the request ids to look up
Entry = tuple[bytes, Mapping[str, Receipt]]  # a server's identity, and its receipts by request id


class Hold(NamedTuple):
    """A saved request whose receipt must be kept, because the sender may repeat the request."""

    sender: Sender
    request_id: str


_HOLD = msgspec.msgpack.Decoder(Hold)


def _prefix(table: Table) -> str:
    return _digest(f"receipts of {table._horde_id}".encode(), 16)


def _row_id(prefix: str, identity: bytes, request_id: str) -> str:
    return prefix + _digest(identity + request_id.encode(), 56)


def row_ids(table: Table, identity: bytes, request_ids: Sequence[str]) -> list[str]:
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
    """Archive the receipts of several servers. Return an error or None for each server."""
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
    """Insert or complete the rows of receipts, and return the errors by row id.

    A write skips rows that another program is archiving at the same moment. Those rows are tried
    again for up to ``LOCK_WAIT``, which gives the other program time to commit.
    """
    until = clocks.monotonic() + TIMEOUT
    written, rest = _attempt(sql, changes, until)
    locked_until = clocks.monotonic() + LOCK_WAIT
    while any(one.id not in written for one in rest) and clocks.monotonic() < locked_until:
        time.sleep(LOCK_PAUSE)
        written, rest = _attempt(sql, rest, until)
    return {
        one.id: StoreError(
            "the record of a handled request was not saved: "
            f"{written.get(one.id, 'its row is locked')}"
        )
        for one in rest
    }


def _attempt(
    sql: Dialect, changes: list[Change], until: float
) -> tuple[dict[str, bool | StoreError], list[Change]]:
    """Try once to write receipts. Return the outcomes, and the changes that are still unsaved."""
    written = by_halves(sql, changes, until)
    rest = [one for one in changes if written.get(one.id) is not True]
    if not rest:
        return written, []
    written |= by_halves(sql, [x._replace(expected=OPEN) for x in rest if x.tag == DONE], until)
    ids = listed(one.id for one in rest)
    tags = dict[str, str](sql.ask(f"SELECT id, tag FROM otpy_keys WHERE {ids}"))
    return written, [one for one in rest if tags.get(one.id) not in (DONE, one.tag)]


def _insert(table: Table, sql: Dialect, identity: bytes, id_: str, receipt: Receipt) -> Change:
    prefix = _prefix(table)
    sender = receipt.sender
    # Count from now, as ``saved_at`` does, so that ``expire`` rarely has to postpone the row.
    expires_at = max(receipt.at, clocks.unix_time()) + MIN_AGE
    return Change(
        id=_row_id(prefix, identity, id_),
        expected=None,
        state=msgspec.msgpack.encode((FORMAT, receipt)),
        tag=OPEN if receipt.reply is None else DONE,
        alarm=_time(sql, expires_at if sender is None else receipt.at + HOLD_TIME),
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
    """Read up to ``limit`` receipts that are due, and delete the expired ones.

    Return the number of rows read, and the receipts that were kept because their senders may still
    repeat the request.
    """
    with table._request() as sql:
        [(database_time,)] = sql.ask(f"SELECT {sql.unix_time}")
        # A node whose clock is ahead would otherwise read every receipt in each round.
        now = _time(sql, min(wall, database_time))
        rows = sql.ask(
            f"SELECT id, identity FROM otpy_keys {sql.by_alarm} WHERE horde_id = :horde AND "
            f"alarm <= :now ORDER BY alarm LIMIT {limit:d}",
            horde=_prefix(table),
            now=now,
        )
        if due := [id_ for id_, hold in rows if not hold]:
            _delete_or_postpone(sql, due, now, _time(sql, database_time))
    return len(rows), {id_: _hold(hold) for id_, hold in rows if hold}


def _delete_or_postpone(sql: Dialect, ids: list[str], now: str, database_now: str) -> None:
    """Delete the due receipts that are old enough, and correct the ``alarm`` of the others.

    Without that correction, the young receipts would fill every page that ``expire`` reads.
    """
    # COALESCE keeps the planner on the primary key. With a plain comparison, it might scan the
    # whole index of alarms.
    due = f"COALESCE(alarm <= :now, FALSE) AND {listed(ids)}"
    expires_at = sql.after_save.format(MIN_AGE)
    delete = f"DELETE FROM otpy_keys WHERE {expires_at} <= :database_now AND {due}"
    sql.ask(delete, now=now, database_now=database_now)
    sql.ask(f"UPDATE otpy_keys SET alarm = {expires_at} WHERE {due}", now=now)


def _hold(data: bytes) -> Hold | None:
    try:
        return _HOLD.decode(data)
    except msgspec.DecodeError, UnicodeError, TypeError:
        return None


def renew(table: Table, wall: float, held: Sequence[str], released: Sequence[str]) -> None:
    """Set the next check of the ``held`` receipts, and let the ``released`` receipts expire.

    A released receipt stays for ``RETENTION``, until no delayed copy of its request would be
    accepted. That time counts from the release, which therefore sets ``saved_at``.
    """
    with table._request() as sql:
        update = "UPDATE otpy_keys SET alarm = :at"
        if held:
            sql.ask(f"{update} WHERE {listed(held)}", at=_time(sql, wall + HOLD_TIME))
        if released:
            release = f"{update}, identity = :nobody, saved_at = {sql.now}"
            statement = f"{release} WHERE {listed(released)}"
            sql.ask(statement, at=_time(sql, wall + MIN_AGE), nobody=b"")
