"""The queries that read the saved tasks of keys without their processes."""

from collections.abc import Sequence

from otpy.distribution.codec import DecodeError, decode
from otpy.horde._storage import archive
from otpy.horde._storage._machines.books import NO_BOOKS, Books, Task
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.table import PARTS, Row, Table
from otpy.horde._storage.trouble import log_dropped
from otpy.terms.errors import StoreError
from otpy.terms.texts import shown


def books_in(row: Row | StoreError | None) -> Books | None:
    """Return the books of a row, or None if they cannot be read."""
    if not isinstance(row, Row):
        return NO_BOOKS if row is None else None
    try:
        return unpacked(row.state, None).books
    except DecodeError:
        return None


def request_ids(table: Table, identities: Sequence[bytes]) -> list[list[str] | None]:
    """Return the saved requests that each of some rows has, or None where that is unknown."""
    return [
        None if books is None else [x.request_id for x in books.tasks.values() if x.receiver]
        for books in map(books_in, table.load(identities))
    ]


def first_troubled(table: Table) -> tuple[str, Task | None] | None:
    """Return a key that has a troubled task, as text, with that task. None if there is none."""
    with table._request() as sql:
        rows = sql.ask(
            f"SELECT class_name, key_text, state FROM otpy_keys {sql.by_alarm} "
            "WHERE horde_id = :horde AND alarm IS NOT NULL ORDER BY alarm DESC LIMIT 1",
            horde=table.troubled_id,
        )
    for cls, key, state in rows:
        books = books_in(Row(state, "", None, 0)) if type(state) is bytes else None
        tasks = (books or NO_BOOKS).tasks.values()
        return f"{cls} {key}", next((task for task in tasks if task.is_troubled), None)
    return None


def remove_row(table: Table, identity: bytes) -> None:
    """Delete a row whose key cannot do that itself. Its receipts stay."""
    books = books_in(table.load([identity])[0]) or NO_BOOKS
    if books.receipts and (error := archive.add(table, [(identity, books.receipts)])[0]):
        raise error
    table.remove(identity)
    key = decode(bytes(PARTS.decode(identity)[2]))
    log_dropped(f"{shown(key, 200)} of the horde {table.horde}", books.tasks.values())
