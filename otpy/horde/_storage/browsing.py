"""Read-only queries that list a horde's rows without starting the durable servers.

Other nodes run these queries remotely (``_hosting/gateway.py``), so the arguments and results are
plain values. All rows that were saved under one class name have ids with the same *prefix*. If a
server has rows under several class names (``row_names.py``), only the row that it would load is
shown.
"""

from functools import partial
from typing import Any, NamedTuple

from msgspec import Raw, msgpack

from otpy._distribution.codec import encode_key
from otpy._distribution.codec.format import NAMED, write
from otpy.horde._storage.proof_rows import is_proof
from otpy.horde._storage.row_body import BEGINNING
from otpy.horde._storage.row_names import RowNames, is_of_script, name_in
from otpy.horde._storage.scripts import owner_marks
from otpy.horde._storage.sql import Dialect, Rows, listed
from otpy.horde._storage.table import PARTS, Table, _intact, _timestamp

PREFIX_DIGITS = 32
PAGE_BYTES = 2**20  # a page ends as soon as its states add up to this many bytes
PAGE_ROWS = 500
# MySQL has to read a whole state to measure it, so pages begin small and grow only while the states
# are small.
FIRST_PAGE_ROWS = 8
IN_RANGE = "id > :after AND id <= :last"
NO_STATE = "substr(identity, 1, 0)"
# The condition for rows that may have saved tasks. In these rows the column ``alarm`` is the next
# wake-up of any kind, and the user's own alarm is stored inside the column ``state``.
MAY_HAVE_TASKS = f"alarm IS NOT NULL AND substr(state, 1, {len(BEGINNING)}) = :beginning"
Cursor = tuple[str, int]  # the last id of a page, and the row limit of the next page
# Where a listing of tasks continues: the last row's alarm (or a start time), the last row's id, and
# the row limit of the next page.
TaskCursor = tuple[str | float, str, int]
Page = tuple[Rows, Cursor | None]  # the last page has no cursor


class Columns(NamedTuple):
    """The values of a row as the queries return them. Any of them may be damaged."""

    id: Any
    identity: Any
    class_name: Any
    key_text: Any
    format: Any
    state: Any
    tag: Any
    alarm: Any
    failures: Any
    saved_at: Any

    def name(self) -> str:
        """Return the ``module:qualname`` of the row's class, or "" if the row is damaged."""
        return name_in(self.identity) if _intact(self.identity, self.id) else ""

    def owner(self, names: RowNames) -> type | None:
        return names.class_of(self.name(), owner_marks(self.tag))


def prefixes(names: RowNames, table: Table, cls: type) -> list[str]:
    return [table._prefix(write((NAMED, name))) for name in names.of(cls).names]


def first_rows(table: Table) -> list[Columns]:
    """Return one row, without its state, for each class name that the horde has saved."""
    found: list[Columns] = []
    after = table._horde_id
    with table._request() as sql:
        query = f"{_select(sql, NO_STATE)} WHERE {IN_RANGE} ORDER BY id LIMIT {FIRST_PAGE_ROWS}"
        while rows := sql.ask(query, after=after, last=_end(table._horde_id)):
            prefix = rows[0][0][:PREFIX_DIGITS]
            same = [Columns(*row) for row in rows if row[0].startswith(prefix)]
            found.append(max(same, key=lambda row: bool(_intact(row.identity, row.id))))
            after = max(_end(prefix), same[-1].id)
    return [x for x in found if not (_intact(x.identity, x.id) and is_proof(x.identity))]


def samples(names: RowNames, table: Table) -> Rows:
    """Return at least one example row, without the state, for each class name in the table."""
    found: Rows = []
    for first in first_rows(table):
        found.append(tuple(first))
        if is_of_script(first.name()) and names.class_of(first.name(), frozenset()) is None:
            # Several scripts may have saved a class with this ``__main__`` name. Only the suffixes
            # of the tags tell their rows apart.
            prefix = first.id[:PREFIX_DIGITS]
            query = f"SELECT min(id) FROM otpy_keys WHERE {IN_RANGE} GROUP BY substr(tag, 33)"
            with table._request() as sql:
                for (id_,) in sql.ask(query, after=prefix, last=_end(prefix)):
                    found += sql.ask(f"{_select(sql, NO_STATE)} WHERE id = :id", id=id_)
    return found


def count(table: Table, prefix: str) -> int:
    with table._request() as sql:
        query = f"SELECT count(*) FROM otpy_keys WHERE {IN_RANGE}"
        return int(sql.ask(query, after=prefix, last=_end(prefix))[0][0])


def page(
    names: RowNames,
    table: Table,
    prefix: str,
    cursor: Cursor | None,
    with_states: bool,
    cls: type | None = None,
) -> Page:
    """Return the next page of the rows whose ids begin with ``prefix``, ordered by id.

    If ``cls`` is given, return only the rows that servers of that class would load. Rows that may
    have saved tasks include their states even without ``with_states``.
    """
    after, limit = cursor or (prefix, FIRST_PAGE_ROWS)
    rest = f"WHERE {IN_RANGE} ORDER BY id"
    is_wanted = "TRUE" if with_states else MAY_HAVE_TASKS
    state = f"CASE WHEN {is_wanted} THEN state ELSE {NO_STATE} END"
    with table._request() as sql:
        ask = partial(sql.ask, after=after, beginning=BEGINNING)
        query = f"SELECT id, {_length_if(is_wanted)} FROM otpy_keys {rest} LIMIT {limit:d}"
        ids = _fitting(ask(query, last=_end(prefix)))
        if not ids:
            return [], None
        rows = ask(f"{_select(sql, state)} {rest}", last=ids[-1])
    return _shown(names, table, rows, cls), (ids[-1], min(PAGE_ROWS, 2 * len(ids)))


def task_page(
    table: Table, troubled: bool, cursor: TaskCursor | None
) -> tuple[Rows, TaskCursor | None]:
    """Return the next page of the rows that may have saved tasks.

    ``troubled`` selects either the servers that have failed or stuck tasks, or all other servers. A
    page covers a range of the index of alarms, so an empty page need not be the last page.
    """
    alarm, after, limit = cursor or (None, None, FIRST_PAGE_ROWS)
    with table._request() as sql:
        # The index is partial, so the database uses it only if the query repeats its condition.
        rest = "alarm IS NOT NULL" + ("" if cursor is None else f" AND {sql.after_cursor}")
        found = sql.ask(
            f"SELECT id, {_length_if(MAY_HAVE_TASKS)}, {sql.alarm} FROM otpy_keys {sql.by_alarm} "
            f"WHERE horde_id = :horde AND {rest} ORDER BY alarm, id LIMIT {limit:d}",
            horde=table.troubled_id if troubled else table._horde_id,
            alarm=_timestamp(alarm, -1) + sql.zone if isinstance(alarm, float) else alarm,
            id=after,
            beginning=BEGINNING,
        )
        taken = len(_fitting(found))
        ids = [id_ for id_, length, _ in found[:taken] if length]
        query = f"{_select(sql)} WHERE {listed(ids)} ORDER BY alarm, id"
        rows = sql.ask(query) if ids else []
    if taken == len(found) < limit:
        return rows, None
    after, _, alarm = found[taken - 1]
    return rows, (alarm, after, min(PAGE_ROWS, 2 * taken))


def rows_of_id(table: Table, id_: str) -> Rows:
    with table._request() as sql:
        return sql.ask(f"{_select(sql)} WHERE id = :id", id=id_)


def rows_of_ids(table: Table, ids: list[str]) -> Rows:
    return [row for id_ in ids for row in rows_of_id(table, id_)]


def rows_of_identity(table: Table, identity: bytes) -> Rows:
    return rows_of_id(table, table._id(identity))


def rows_of_keys(names: RowNames, table: Table, keys: list[Any]) -> Rows:
    """Return the rows of ``keys`` in every class, even in classes that are not loaded here."""
    found: Rows = []
    for first in first_rows(table):
        if first.name():
            code, cls, _ = PARTS.decode(first.identity)
            for key in keys:
                identity = msgpack.encode((code, cls, Raw(encode_key(key))))
                found += _shown(names, table, rows_of_identity(table, identity), None)
    return found


def _shown(names: RowNames, table: Table, rows: Rows, cls: type | None) -> Rows:
    """Return those of ``rows``, which share a class name, that a server would load."""
    by_class: dict[type, list[bytes]] = {}
    for row in map(Columns._make, rows):
        if _intact(row.identity, row.id) and (owner := cls or row.owner(names)) is not None:
            by_class.setdefault(owner, []).append(row.identity)
    unused: set[bytes] = set()
    for owner, identities in by_class.items():
        unused |= {*identities} - {*names.used(table, owner, identities)}
    return [row for row in rows if Columns(*row).identity not in unused]


def _select(sql: Dialect, state: str = "state") -> str:
    columns = Columns(*Columns._fields)._replace(
        state=state, alarm=sql.alarm, saved_at=sql.saved_at
    )
    return f"SELECT {', '.join(columns)} FROM otpy_keys"


def _length_if(condition: str) -> str:
    return f"CASE WHEN {condition} THEN length(state) ELSE 0 END"


def _end(prefix: str) -> str:
    """Return a text that sorts after all ids with a prefix, because ids are hexadecimal."""
    return f"{prefix}g"


def _fitting(lengths: Rows) -> list[str]:
    """Return as many of the first ids as it takes for their states to fill a page."""
    ids: list[str] = []
    total = 0
    for id_, length, *_ in lengths:
        ids.append(id_)
        total += length
        if total >= PAGE_BYTES:
            break
    return ids
