"""The queries that show a horde's rows without starting their keys. None of them writes.

Other nodes run them through the gateway, so their arguments and results are plain values. The
rows of a class are those whose ids begin with its *prefix*.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from msgspec import Raw, msgpack

from otpy.distribution.codec import encode_key
from otpy.horde._storage.sql import Dialect, Rows
from otpy.horde._storage.table import PARTS, Table, _intact
from otpy.horde._storage.task_rows import request_ids

PREFIX_DIGITS = 32
PAGE_BYTES = 2**20  # a page ends with the state that reaches this sum
PAGE_ROWS = 500
# MySQL reads a state to tell its length, so pages begin small, and grow while the states allow it.
FIRST_PAGE_ROWS = 8
IN_RANGE = "id > :after AND id <= :last"
Cursor = tuple[str, int]  # the last id of a page, and the most rows of the next one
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


def prefixes(table: Table, cls: type) -> list[str]:
    """Return the prefixes under which a class may have rows."""
    return [table._prefix(encode_key(cls))]


def first_rows(table: Table) -> Rows:
    """Return one row of each class, without its state. Each takes one step in the index."""
    found: Rows = []
    after = table._horde_id
    with table._request() as sql:
        query = f"{_select(sql, False)} WHERE {IN_RANGE} ORDER BY id LIMIT {FIRST_PAGE_ROWS}"
        while rows := sql.ask(query, after=after, last=_end(table._horde_id)):
            prefix = rows[0][0][:PREFIX_DIGITS]
            same = [Columns(*row) for row in rows if row[0].startswith(prefix)]
            found.append(tuple(max(same, key=lambda row: bool(_intact(row.identity, row.id)))))
            after = max(_end(prefix), same[-1].id)
    return found


def count(table: Table, prefix: str) -> int:
    """Return the number of rows of a class."""
    with table._request() as sql:
        query = f"SELECT count(*) FROM otpy_keys WHERE {IN_RANGE}"
        return int(sql.ask(query, after=prefix, last=_end(prefix))[0][0])


def page(table: Table, prefix: str, cursor: Cursor | None, with_states: bool) -> Page:
    """Return the next rows of a class, in the order of their ids."""
    after, limit = cursor or (prefix, FIRST_PAGE_ROWS)
    rest = f"WHERE {IN_RANGE} ORDER BY id"
    with table._request() as sql:
        length = "length(state)" if with_states else "0"
        query = f"SELECT id, {length} FROM otpy_keys {rest} LIMIT {limit:d}"
        ids = _fitting(sql.ask(query, after=after, last=_end(prefix)))
        if not ids:
            return [], None
        rows = sql.ask(f"{_select(sql, with_states)} {rest}", after=after, last=ids[-1])
    return rows, (ids[-1], min(PAGE_ROWS, 2 * len(ids)))


def rows_of_identity(table: Table, identity: bytes) -> Rows:
    """Return the row of one key of one class, if it has one."""
    with table._request() as sql:
        return sql.ask(f"{_select(sql, True)} WHERE id = :id", id=table._id(identity))


def rows_of_keys(table: Table, keys: list[Any]) -> Rows:
    """Return the rows of these keys in all classes, even in those that this node lacks."""
    found: Rows = []
    for first in map(Columns._make, first_rows(table)):
        if _intact(first.identity, first.id):
            code, cls, _ = PARTS.decode(first.identity)
            for key in keys:
                found += rows_of_identity(table, msgpack.encode((code, cls, Raw(encode_key(key)))))
    return found


def _select(sql: Dialect, with_state: bool) -> str:
    state = "state" if with_state else "substr(identity, 1, 0)"
    columns = Columns(*Columns._fields)._replace(
        state=state, alarm=sql.alarm, saved_at=sql.saved_at
    )
    return f"SELECT {', '.join(columns)} FROM otpy_keys"


def _end(prefix: str) -> str:
    """Return a text that sorts after all ids with a prefix, because ids are hexadecimal."""
    return f"{prefix}g"


def _fitting(lengths: Rows) -> list[str]:
    """Return the first ids, up to the one whose state fills a page."""
    ids: list[str] = []
    total = 0
    for id_, length in lengths:
        ids.append(id_)
        total += length
        if total >= PAGE_BYTES:
            break
    return ids


QUERIES: dict[str, Callable[..., Any]] = {
    "prefixes": prefixes,
    "first_rows": first_rows,
    "count": count,
    "request_ids": request_ids,
    "page": page,
    "rows_of_identity": rows_of_identity,
    "rows_of_keys": rows_of_keys,
}
