"""Divides a batch of saves into transactions, so that one bad row does not fail the others.

Saves that touch only ``otpy_keys`` go first. Saves that also write to a user's table get one
transaction for each table and set of columns. If a row makes a transaction fail, the batch is
halved repeatedly until that row is isolated.

A trigger can raise any error, so for a user's table no error code tells whether a row is at fault.
An error counts against all saves only if the database, or the table, also fails without their rows.
"""

from collections import defaultdict, deque
from itertools import chain, count
from math import ceil

from otpy._system import clocks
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
from otpy.terms.texts import text_of, type_name

# The most bytes of states and keys in one transaction. Even in hexadecimal, this amount fits
# MariaDB's packet of 16 MiB.
MAX_BATCH = 6 * 2**20
USER_TABLE_TIME = 2.0  # seconds for which writes to one user's table may delay other saves
# The number of parts in which a transaction is retried if it has failed too late to be halved.
RETRY_PARTS = 16
TOO_SLOW = "the table {} is too slow to take the write in time"
Outcomes = dict[str, bool | StoreError]  # the result of each write, by the id of its row
# The most rows that ``Setbacks`` remembers. A server that gives up never removes its entry.
CAPACITY = 20_000


class Postponed(StoreError):
    """One write was left out, because the time for its user's table had run out."""


class Setbacks:
    """The recently failed writes of one horde, so that their retries do not fail the same way.

    All workers share this object without a lock. A lost entry only costs one more failed attempt.
    """

    def __init__(self) -> None:
        self._locked: set[str] = set()
        self._groups: dict[str, int] = {}
        self._numbers = count(1)

    def note_locked(self, id_: str) -> None:
        if len(self._locked) >= CAPACITY:
            self._locked.clear()
        self._locked.add(id_)

    def has_locked(self, changes: list[Change]) -> bool:
        """Return whether one of the changes is tried again after it has met a lock."""
        return bool(self._locked) and any(one.id in self._locked for one in changes)

    def set_apart(self, changes: list[Change]) -> None:
        """Give these changes a transaction of their own when they are tried again."""
        if len(self._groups) >= CAPACITY:
            self._groups.clear()
        number = next(self._numbers)
        for one in changes:
            self._groups[one.id] = number

    def groups(self, changes: list[Change]) -> list[list[Change]]:
        """Divide changes into transactions. Those that have failed most recently come last."""
        groups = defaultdict[int, list[Change]](list)
        for one in changes:
            groups[self._groups.get(one.id, 0)].append(one)
        return [groups[number] for number in sorted(groups)]

    def forget(self, ids: list[str]) -> None:
        if self._locked or self._groups:
            for id_ in ids:
                self._locked.discard(id_)
                self._groups.pop(id_, None)


def written(sql: Dialect, changes: list[Change], rows: UserRows, setbacks: Setbacks) -> Outcomes:
    """Write ``changes``, and return their outcomes.

    A change whose row does not have the expected tag is left out of the result. Raises
    ``StoreError``.
    """
    plain = [one for one in changes if one.id not in rows] if rows else changes
    outcomes = by_halves(sql, plain, clocks.monotonic() + TIMEOUT, setbacks)
    if rows:
        for group in _shapes(changes, rows):
            outcomes |= _UserTableBatch(sql, group, rows, setbacks).write()
    if rest := {one.id: one.expected for one in changes if one.id not in outcomes}:
        query = f"SELECT id, tag FROM otpy_keys WHERE format = {FORMAT} AND {listed(rest)}"
        tags: dict[str, str] = dict(sql.ask(query))
        for id_, tag in rest.items():
            if tags.get(id_) == tag:
                outcomes[id_] = _locked(id_, rows)
                setbacks.note_locked(id_)
    return outcomes


def _locked(id_: str, rows: UserRows) -> Locked:
    if id_ not in rows:
        return Locked("another transaction has locked the row in the table otpy_keys")
    return Locked(
        f"another transaction has locked the row in the table {rows[id_].title} or otpy_keys, or "
        "a row that it refers to. If you call the server from inside that transaction, commit it "
        "before the call"
    )


def _shapes(changes: list[Change], rows: UserRows) -> list[list[Change]]:
    groups = defaultdict[tuple[str, ...], list[Change]](list)
    for one in changes:
        if one.id in rows:
            groups[rows[one.id].shape].append(one)
    return [*groups.values()]


def by_halves(
    sql: Dialect, changes: list[Change], until: float, setbacks: Setbacks | None = None
) -> Outcomes:
    """Write changes to ``otpy_keys`` alone, and halve the batch whenever one row makes it fail.

    Skipped rows get no outcome.
    """
    if not changes:
        return {}
    if clocks.monotonic() > until:
        return {one.id: StoreError(TOO_SLOW.format("otpy_keys")) for one in changes}
    try:
        return _commit(sql, changes, {}, setbacks or Setbacks())
    except (RowRefused, Contended) as error:
        if len(changes) == 1:
            return _failed(changes, "otpy_keys", error)
    first, second = _parts(changes, 2)
    return by_halves(sql, first, until, setbacks) | by_halves(sql, second, until, setbacks)


class _UserTableBatch:
    """The saves of one batch that write the same columns of the same user's table."""

    def __init__(
        self, sql: Dialect, changes: list[Change], rows: UserRows, setbacks: Setbacks
    ) -> None:
        self.sql = sql
        self.rows = rows
        self.setbacks = setbacks
        self.sample = rows[changes[0].id]
        self.waiting = deque(setbacks.groups(changes))  # the transactions that are still to run
        self.until = clocks.monotonic() + USER_TABLE_TIME
        self.first_error: StoreError | None = None  # not counting refused and locked rows

    def write(self) -> Outcomes:
        """Return the outcomes. Raises ``StoreError`` if the whole database fails."""
        outcomes = Outcomes()
        while self.waiting and self._has_time():
            outcomes |= self._attempt(self.waiting.popleft())
        for one in chain(*self.waiting):
            cause = "" if self.first_error is None else f", after this error: {self.first_error}"
            outcomes[one.id] = Postponed(TOO_SLOW.format(self.sample.title) + cause)
        return outcomes

    def _has_time(self) -> bool:
        return clocks.monotonic() <= self.until

    def _attempt(self, changes: list[Change]) -> Outcomes:
        try:
            return _commit(self.sql, changes, self.rows, self.setbacks)
        except (RowRefused, Contended) as error:
            return self._narrow_down(changes, error)
        except StoreError as error:
            return self._recover(changes, error)
        except Exception as error:  # noqa: BLE001 - a driver may raise anything for a row
            self.sql.close()
            return self._recover(changes, StoreError(f"{type_name(error)}: {text_of(error)}"))

    def _recover(self, changes: list[Change], error: StoreError) -> Outcomes:
        """Handle an error whose cause may be the database, the table or a single row."""
        if self.first_error is not None:
            self.sql.roll_back()
            return self._narrow_down(changes, error)
        self.first_error = error
        self.sql.close()  # closing the connection rolls the transaction back
        self.sql.check(may_create=False)  # raises if the whole database fails
        if self._has_time() and self._occurs_without_rows(error):
            everyone = [*chain(changes, *self.waiting)]
            self.waiting.clear()
            return _failed(everyone, self.sample.title, error)
        return self._narrow_down(changes, error)

    def _occurs_without_rows(self, error: StoreError) -> bool:
        try:
            self.sql.ask(self.sample.dry_run())
        except StoreError as other:
            # MariaDB ends its message with the clause in which a column is unknown.
            return str(error).partition(" in '")[0] in str(other)
        return False

    def _narrow_down(self, changes: list[Change], error: StoreError) -> Outcomes:
        """Divide a failed transaction, or return the outcome if it has only one row."""
        if len(changes) == 1:
            self.setbacks.set_apart(changes)
            return _failed(changes, self.sample.title, error)
        if self._has_time():
            self.waiting.extendleft(reversed(_parts(changes, 2)))
        else:
            # Otherwise a row that runs into a timeout would fail the same saves at every retry.
            for part in _parts(changes, RETRY_PARTS):
                self.setbacks.set_apart(part)
            self.waiting.append(changes)
        return {}


def _commit(sql: Dialect, changes: list[Change], rows: UserRows, setbacks: Setbacks) -> Outcomes:
    """Run one transaction. ``rows`` is either empty or has an entry for every change."""
    size = sum(len(one.state) + len(one.identity) for one in changes)
    if size + (sum(rows[one.id].size for one in changes) if rows else 0) > MAX_BATCH:
        parts = "values, key and state" if rows else "key and state"
        raise RowRefused(f"the server's {parts} exceed the limit of {MAX_BATCH} bytes")
    if setbacks.has_locked(changes):
        done = sql.write_after_lock(changes, rows)
    else:
        done = sql.write_with_rows(changes, rows) if rows else sql.write(changes)
    setbacks.forget(done)
    return dict.fromkeys(done, True)


def _failed(changes: list[Change], table: str, error: StoreError) -> Outcomes:
    """Return the outcomes of changes that ``error`` concerns. Its type decides about a retry."""
    if isinstance(error, Contended):
        return {}
    if isinstance(error, RowRefused):
        failure: StoreError = RowRefused(f"the table {table} refuses the row: {error}")
    else:
        kind = StoreRefused if isinstance(error, StoreRefused) else StoreError
        failure = kind(f"the table {table} cannot be written: {error}")
    return {one.id: failure for one in changes}


def _parts(changes: list[Change], most: int) -> list[list[Change]]:
    size = ceil(len(changes) / most)
    return [changes[start : start + size] for start in range(0, len(changes), size)]
