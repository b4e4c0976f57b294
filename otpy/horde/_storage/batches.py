"""Divides a batch of saves into transactions, so that one bad row does not fail the others.

Saves that touch only ``otpy_keys`` go first. Saves that also write to a user's table get one
transaction for each table and set of columns. If a row makes a transaction fail, the batch is
halved repeatedly until that row is isolated.
"""

import time
from collections import defaultdict

from otpy.horde._storage.sql import (
    FORMAT,
    TIMEOUT,
    Change,
    Contended,
    Dialect,
    Locked,
    RowRefused,
    UserRows,
    listed,
)
from otpy.terms.errors import StoreError, StoreRefused

# The most bytes of states and keys in one transaction. Even in hexadecimal, this amount fits
# MariaDB's packet of 16 MiB.
MAX_BATCH = 6 * 2**20
USER_TABLE_TIME = 2.0  # seconds for which writes to one user's table may delay other saves
Outcomes = dict[str, bool | StoreError]  # the result of each write, by the id of its row


def written(sql: Dialect, changes: list[Change], rows: UserRows) -> Outcomes:
    """Write ``changes``, and return their outcomes.

    A change whose row does not have the expected tag is left out of the result. Raises
    ``StoreError``.
    """
    plain = [one for one in changes if one.id not in rows] if rows else changes
    outcomes = by_halves(sql, plain, {}, time.monotonic() + TIMEOUT)
    if rows:
        outcomes |= _by_table(sql, [one for one in changes if one.id in rows], rows)
    if rest := {one.id: one.expected for one in changes if one.id not in outcomes}:
        query = f"SELECT id, tag FROM otpy_keys WHERE format = {FORMAT} AND {listed(rest)}"
        tags: dict[str, str] = dict(sql.ask(query))
        outcomes |= {id_: _locked(id_, rows) for id_, tag in rest.items() if tags.get(id_) == tag}
    return outcomes


def _locked(id_: str, rows: UserRows) -> Locked:
    if id_ not in rows:
        return Locked("another transaction has locked the row in the table otpy_keys")
    return Locked(
        f"another transaction has locked the row in the table {rows[id_].title} or otpy_keys, or "
        "a row that it refers to. If you call the server from inside that transaction, commit it "
        "before the call"
    )


def _by_table(sql: Dialect, changes: list[Change], rows: UserRows) -> Outcomes:
    groups = defaultdict[tuple[str, ...], list[Change]](list)
    for one in changes:
        groups[rows[one.id].shape].append(one)
    outcomes = Outcomes()
    for (table, *_), group in groups.items():
        try:
            outcomes |= by_halves(sql, group, rows, time.monotonic() + USER_TABLE_TIME)
        except StoreError as error:
            sql.close()  # closing the connection rolls the transaction back
            sql.check(may_create=False)  # raises if the whole database fails, not only this table
            kind = StoreRefused if isinstance(error, StoreRefused) else StoreError
            failure = kind(f"the table {table} cannot be written: {error}")
            outcomes |= {one.id: failure for one in group}
    return outcomes


def by_halves(sql: Dialect, changes: list[Change], rows: UserRows, until: float) -> Outcomes:
    """Write ``changes``, and split the batch in half whenever one row makes it fail.

    Skipped rows get no outcome. ``rows`` is either empty or has an entry for every change.
    """
    if not changes:
        return {}
    table = rows[changes[0].id].title if rows else "otpy_keys"
    if time.monotonic() > until:
        return {
            one.id: StoreError(f"the table {table} is too slow to take the write in time")
            for one in changes
        }
    try:
        size = sum(len(one.state) + len(one.identity) for one in changes)
        if size + (sum(rows[one.id].size for one in changes) if rows else 0) > MAX_BATCH:
            parts = "values, key and state" if rows else "key and state"
            raise RowRefused(f"the server's {parts} exceed the limit of {MAX_BATCH} bytes")
        done = sql.write_with_rows(changes, rows) if rows else sql.write(changes)
        return dict.fromkeys(done, True)
    except (RowRefused, Contended) as error:
        if len(changes) == 1:
            refusal = RowRefused(f"the table {table} refuses the row: {error}")
            return {changes[0].id: refusal} if isinstance(error, RowRefused) else {}
    half = len(changes) // 2
    return by_halves(sql, changes[:half], rows, until) | by_halves(sql, changes[half:], rows, until)
