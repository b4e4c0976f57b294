"""The table ``otpy_keys``, in which a horde with ``store=`` keeps the states and alarms of keys.

A row's ``id`` consists of the digests of the horde, the class and the identity. So no collation
can confuse two keys, and the rows of a class are one range of the primary key.

The ``id`` is made from the oldest name of the class, so a class that was renamed with ``@formerly``
keeps its rows.
"""

import os
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from copy import copy
from datetime import UTC, datetime, timedelta
from functools import partial
from hashlib import sha256
from typing import Any, NamedTuple, Protocol, cast

import msgspec

from otpy._stores import address, mysql, postgres
from otpy._stores.tables import report_vanished
from otpy.distribution.codec import encode_key
from otpy.horde._key_values import MAX_TEXT, KeyedChild, key_text
from otpy.horde._rows.change import RowChange
from otpy.horde._rows.row import Row as UserRow
from otpy.horde._rows.user_table import UserTable
from otpy.horde._storage.batches import written
from otpy.horde._storage.risks import Risks
from otpy.horde._storage.scripts import owner_marks
from otpy.horde._storage.sql import (
    FORMAT,
    TIMEOUT,
    Change,
    Dialect,
    MySQL,
    Postgres,
    listed,
)
from otpy.horde._storage.sql import RowRefused as RowRefused
from otpy.runtime._current import current
from otpy.runtime.framework import JOINED
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.plain import class_name

MAX_STATE = 4 * 2**20  # bytes
COMPARE_INTERVAL = 5.0  # seconds between two checks that the table is still the same
SEARCHED_ALARMS = 1000  # how many of the earliest alarms are searched for a failing one
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
LAST_TIME = 253_402_300_799.99997  # the end of 9999
EXPECTED = "sqlite:///FILE, postgresql://USER@HOST/DATABASE or mysql://USER@HOST/DATABASE"
PARTS = msgspec.msgpack.Decoder(tuple[int, msgspec.Raw, msgspec.Raw])  # a type code, class and key


class Row(NamedTuple):
    state: bytes
    tag: str
    alarm: float | None  # seconds since 1970
    failures: int  # attempts of the alarm's handler that have not finished


class Write(NamedTuple):
    identity: bytes
    child: KeyedChild
    expected: str | None  # the tag that the row must have, or None if there must be no row
    row: Row | None  # None deletes the row
    is_troubled: bool = False  # True if it has a task that is a problem
    user_row: RowChange | None = None  # for the user's table, in the same transaction


class Due(NamedTuple):
    identity: bytes  # empty if it is damaged
    alarm: float  # 0.0 if it is damaged, and ``load`` then refuses the row
    text: str  # the class and the key, for messages
    cursor: tuple[Any, Any]
    marks: frozenset[str]  # of the script that defines the class
    tag: Any
    failures: int

    @property
    def class_id(self) -> str:
        """The beginning of the row's id, which all keys of its class share."""
        return str(self.cursor[1])[:32]


class Table:
    """The rows of one horde, for one thread. The methods block, and raise ``StoreError``."""

    def __init__(self, horde: str, dialect: Callable[[], Dialect], connections: int = 2) -> None:
        self.horde = horde
        self._new_dialect = dialect
        self.connections = connections
        self.risks: Risks | None = Risks(horde)
        self._dialect: Dialect | None = None
        self._horde_id = _digest(horde.encode(errors="surrogatepass"), 16)
        # The ``horde_id`` of rows with troubled tasks, by which the index of alarms finds them.
        self.troubled_id = f"{self._horde_id}-troubled"
        # Where this object or a copy has found the table, with its ``Dialect.creation``.
        self._seen: dict[str, str | None] = {}
        self._compared_at = 0.0
        self.user_tables: dict[UserRow, UserTable] = {}  # those that were found; copies share this

    def again(self) -> "Table":
        """Return the same table with a connection of its own."""
        other = copy(self)
        other._dialect = None
        return other

    def close(self) -> None:
        """Close the connection. The next request connects, and checks the table again."""
        dialect, self._dialect = self._dialect, None
        if dialect is not None:
            dialect.close()

    @contextmanager
    def _request(self) -> Generator[Dialect, None, None]:
        try:
            if self._dialect is None:
                self._dialect = self._new_dialect()
                self._dialect.check(may_create=self._dialect.path not in self._seen)
                if self.risks is not None:
                    self.risks.check(self._dialect)
                self._compare(self._dialect)
            elif time.monotonic() - self._compared_at >= COMPARE_INTERVAL:
                self._compare(self._dialect)
            yield self._dialect
        except StoreError as error:
            self.close()
            kind = StoreRefused if isinstance(error, StoreRefused) else StoreError
            raise kind(f"the table otpy_keys cannot be used: {error}") from None

    def _compare(self, dialect: Dialect) -> None:
        """Report a table that a new node has created again before this one has missed it."""
        creation = dialect.creation()
        first = self._seen.setdefault(dialect.path, creation)
        if creation not in (None, first):
            report_vanished("otpy_keys")
        self._compared_at = time.monotonic()

    def _prefix(self, cls: bytes | msgspec.Raw) -> str:
        return self._horde_id + _digest(bytes(cls), 16)

    def _id(self, identity: bytes) -> str:
        return self._prefix(PARTS.decode(identity)[1]) + _digest(identity, 40)

    def load(self, identities: Sequence[bytes]) -> list[Row | StoreError | None]:
        """Return the row of each key, None if it has none, or why it cannot be read."""
        ids = [self._id(one) for one in identities]
        # Large states are read one by one, because hundreds of them would never arrive in time.
        fits = f"length(state) <= {4 * MAX_STATE // len(ids)}" if len(ids) > 1 else "TRUE"
        with self._request() as sql:
            columns = f"id, {fits}, format, CASE WHEN {fits} THEN state END, tag, {sql.alarm}"
            rows = sql.ask(f"SELECT {columns}, failures FROM otpy_keys WHERE {listed(ids)}")
        found = {
            id_: _row(*values) if is_whole else self.load([identities[ids.index(id_)]])[0]
            for id_, is_whole, *values in rows
        }
        return [found.get(one) for one in ids]

    def tags(self, groups: Sequence[Sequence[str]]) -> list[list[str | None]]:
        """Return the tags of the rows with these ids, or None for a missing row."""
        ids = [one for group in groups for one in group]
        with self._request() as sql:
            found: dict[str, str] = dict(sql.look_up(_tags_query(sql, ids)))
        return [[*map(found.get, group)] for group in groups]

    def can_lend(self) -> bool:
        """Return whether ``try_tags`` may be called: the table is open, and nothing else is due."""
        is_compared = time.monotonic() - self._compared_at < COMPARE_INTERVAL
        return is_compared and self._dialect is not None and self._dialect.can_lend

    def try_tags(self, ids: Sequence[str]) -> list[str | None] | None:
        """Begin ``tags`` for one group. If this returns None, that call must be the next one."""
        sql = self._dialect
        rows = None if sql is None else sql.try_look_up(_tags_query(sql, ids))
        if rows is None:
            return None
        found: dict[str, str] = dict(rows)
        return [*map(found.get, ids)]

    def write(self, writes: Sequence[Write]) -> list[bool | StoreError]:
        """Change the rows that have the expected tags; return for each whether it was changed."""
        with self._request() as sql:
            changes = [self._change(one, sql) for one in writes]
            # All nodes insert in the same order, so that they do not deadlock.
            wanted = sorted(one for one in changes if (one.expected, one.tag) != (None, None))
            rows = {c.id: w.user_row for c, w in zip(changes, writes, strict=True) if w.user_row}
            results = written(sql, wanted, rows if sql.vendor else {})
        return [results.get(one.id, False) for one in changes]

    def _change(self, write: Write, sql: Dialect) -> Change:
        identity, (cls, key), expected, row, is_troubled, _ = write
        state, tag, alarm, failures = row or (b"", None, None, 0)
        at = None if alarm is None else _timestamp(alarm, 1) + sql.zone
        horde_id = self.troubled_id if is_troubled else self._horde_id
        horde, name, text = (
            _readable(one, sql) for one in (self.horde, class_name(cls), key_text(key))
        )
        return Change(
            self._id(identity),
            expected,
            state,
            tag,
            at,
            failures,
            identity,
            horde,
            name,
            text,
            horde_id,
        )

    def user_table(self, row: UserRow) -> UserTable:
        """Return the table of a ``horde.Row``, which is checked at its first use."""
        if (found := self.user_tables.get(row)) is None:
            try:
                with self._request() as sql:
                    found = self.user_tables[row] = UserTable(row, sql.vendor, sql.ask)
            except BadArgument as error:
                raise StoreRefused(f"the table of {row!r} cannot be used: {error}") from None
        return found

    def remove(self, identity: bytes) -> None:
        """Delete the row of a key, whatever it holds."""
        with self._request() as sql:
            sql.ask(f"DELETE FROM otpy_keys WHERE id = '{self._id(identity)}'")

    def due(
        self,
        until: float,
        after: Due | None,
        limit: int,
        troubled: bool = False,
        since: float | None = None,
    ) -> list[Due]:
        """Return a page of the alarms up to a time, the earliest first."""
        with self._request() as sql:
            values = {"horde": self.troubled_id if troubled else self._horde_id}
            where = "horde_id = :horde AND alarm <= :until"
            if after is not None:
                values["alarm"], values["id"] = after.cursor
                where += f" AND {sql.after_cursor}"
            elif since is not None:
                values["since"] = _timestamp(since, -1) + sql.zone
                where += " AND alarm >= :since"
            return _due(
                sql, sql.by_alarm, until, f"{where} ORDER BY alarm, id LIMIT {limit:d}", values
            )

    def due_among(self, until: float, identities: Sequence[bytes]) -> list[Due]:
        """Return the alarms up to a time that some keys have."""
        with self._request() as sql:
            # With a plain comparison, the planner might walk through the whole index of alarms.
            where = f"COALESCE(alarm <= :until, FALSE) AND {listed(map(self._id, identities))}"
            return _due(sql, "", until, where, {})

    def failing(self, until: float, attempts: int, since: float = 0.0) -> str | None:
        """Describe one of the earliest alarms between two times that has had so many attempts."""
        with self._request() as sql:
            earliest = (
                f"SELECT * FROM (SELECT class_name, key_text, failures FROM otpy_keys "
                f"{sql.by_alarm} WHERE horde_id = :{name} AND alarm BETWEEN :since AND :until "
                f"ORDER BY alarm LIMIT {SEARCHED_ALARMS}) AS {name} WHERE failures >= {attempts:d}"
                for name in ("horde", "troubled")
            )
            rows = sql.ask(
                " UNION ALL ".join(earliest) + " LIMIT 1",
                troubled=self.troubled_id,
                horde=self._horde_id,
                since=_timestamp(since, -1) + sql.zone,
                until=_timestamp(until, -1) + sql.zone,
            )
        return next((f"{cls} {key}, with {count} attempts" for cls, key, count in rows), None)

    def find(self, groups: Sequence[Sequence[bytes]]) -> list[list[Row | StoreError | None]]:
        """Load several identities for each key, all in one request."""
        rows = iter(self.load([one for group in groups for one in group]))
        return [[next(rows) for _ in group] for group in groups]

    def keys(self, cls: type | str | bytes, after: bytes | None, limit: int) -> list[bytes]:
        """Return a page of the identities of a class, or of its encoding, in a stable order."""
        prefix = self._prefix(cls if isinstance(cls, bytes) else encode_key(cls))
        where = f"id > '{prefix if after is None else self._id(after)}' AND id < '{prefix}g'"
        query = f"SELECT identity, id FROM otpy_keys WHERE {where} ORDER BY id LIMIT {limit:d}"
        with self._request() as sql:
            rows = sql.ask(query)
        if damaged := [id_ for identity, id_ in rows if not _intact(identity, id_)]:
            raise RowRefused(f"the table otpy_keys has a damaged identity where {listed(damaged)}")
        return [identity for identity, _ in rows]


def _tags_query(sql: Dialect, ids: Sequence[str]) -> str:
    return f"SELECT id, tag FROM otpy_keys {sql.by_tag} WHERE {listed(ids)}"


def _due(sql: Dialect, hint: str, until: float, rest: str, values: dict[str, str]) -> list[Due]:
    rows = sql.ask(
        f"SELECT identity, {sql.alarm}, class_name, key_text, id, tag, failures FROM otpy_keys "
        f"{hint} WHERE {rest}",
        until=_timestamp(until, -1) + sql.zone,
        **values,
    )
    return [
        Due(
            _intact(identity, id_),
            _seconds(at) or 0.0,
            f"{cls} {key}",
            (at, id_),
            owner_marks(tag),
            tag,
            failures if type(failures) is int else 0,
        )
        for identity, at, cls, key, id_, tag, failures in rows
    ]


def _intact(identity: object, id_: object) -> bytes:
    """Return the identity in a row, or no bytes if it does not match the row's id."""
    return identity if type(identity) is bytes and _digest(identity, 40) == str(id_)[-40:] else b""


def _digest(value: bytes, digits: int) -> str:
    return sha256(value).hexdigest()[:digits]


def _row(format_: Any, state: Any, tag: Any, alarm: Any, failures: Any) -> Row | RowRefused:
    row = Row(state, tag, None if alarm is None else _seconds(alarm), failures)
    checks = {
        f"the format {format_}, but this otpy knows only {FORMAT}": format_ == FORMAT,
        "a damaged state": type(state) is bytes,
        "a damaged tag": type(tag) is str and tag.isascii(),
        "a damaged alarm": alarm is None or row.alarm is not None,
        "a damaged number of failures": type(failures) is int and failures >= 0,
    }
    fault = next((text for text, holds in checks.items() if not holds), None)
    return RowRefused(f"the row in the table otpy_keys has {fault}") if fault else row


def _timestamp(seconds: float, direction: int) -> str:
    """Return a time in UTC, rounded to the microsecond: up for the direction 1, down for -1."""
    seconds = min(max(seconds, 0.0), LAST_TIME)
    span = timedelta(seconds=seconds)
    if (seconds - span.total_seconds()) * direction > 0:
        span += timedelta(microseconds=direction)
    return f"{EPOCH + span:%Y-%m-%d %H:%M:%S.%f}"


def _seconds(timestamp: Any) -> float | None:
    try:
        found = datetime.fromisoformat(timestamp)
    except (TypeError, ValueError):
        return None
    return found.replace(tzinfo=found.tzinfo or UTC).timestamp()


def _readable(text: str, sql: Dialect) -> str:
    """Return a name for operators, with escapes if the database could not store it."""
    is_storable = text.isprintable() and (sql.has_unicode or text.isascii())
    return (text if is_storable else ascii(text))[:MAX_TEXT]


class FrameworkStore(Protocol):
    """A store that makes its own table, as Django's ``DatabaseStore`` does."""

    def _otpy_table(self, horde: str) -> Table: ...


def table_at(store: object, horde: str) -> Table:
    """Return a horde's table, not yet connected. Raises ``BadArgument`` and ``StoreRefused``."""
    if (node := current().node).simulated:
        from otpy.horde._storage.sqlite import twin_of

        return Table(horde, partial(twin_of, node.user), 1)
    if make := getattr(type(store), "_otpy_table", None):  # Django's database
        return cast(Table, make(store, horde))
    folder = os.getcwd()
    if address.is_function(store):
        changing = address.Changing(store, partial(_dialect_at, folder=folder, function=store))
        table = Table(horde, lambda: changing.read(time.monotonic() + TIMEOUT))
    else:
        dialect = partial(_dialect_at, address.plain_url(store), folder)
        table = Table(horde, dialect, 1 if dialect().path else 2)
    return table if JOINED.framework is None else JOINED.framework.table_of_test(horde) or table


def _dialect_at(store: object, folder: str, function: object = None) -> Dialect:
    """Return the database at a URL. One on a server gets later URLs from ``function``, if any."""
    url = address.unquoted(store) if isinstance(store, str) else ""
    path = address.sqlite_path(store)
    if path and not (path.endswith(":memory:") or "mode=memory" in url or "\0" in path):
        from otpy.horde._storage.sqlite import Sqlite

        return Sqlite(os.path.join(folder, path))
    if postgres.CONNINFO.match(url) or postgres.is_postgres_url(url):
        return Postgres(function or url)
    if mysql.is_mysql_url(url):
        return MySQL(function or url)
    raise BadArgument(f"store={address.shown_unknown(store)}; expected {EXPECTED}")
