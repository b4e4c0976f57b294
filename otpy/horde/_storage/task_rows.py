"""Finds and describes troubled tasks, and deletes rows, without starting the durable servers."""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from otpy._distribution.codec import DecodeError, decode
from otpy.horde._children.reports import LOG
from otpy.horde._rows.row import row_of
from otpy.horde._storage import archive
from otpy.horde._storage._machines.books import NO_BOOKS, Books, Task
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.sql import Dialect, listed
from otpy.horde._storage.table import PARTS, StateRow, Table, Write
from otpy.terms.errors import StoreError
from otpy.terms.texts import shown

# A deletion is retried, because a running server may save between reading the tag and deleting.
REMOVE_ATTEMPTS = 5
COUNTED_ROWS = 1_000  # the most servers with failed or stuck tasks that a report counts
COUNTED_BYTES = 2**20  # bytes of rows after which a report stops reading to count tasks


class Trouble(NamedTuple):
    key: str | None  # None if no example was found
    task: Task | None  # None if the row cannot be read
    total: int
    is_exact: bool  # False if ``total`` is only a lower bound


def books_in(row: StateRow | StoreError | None) -> Books | None:
    if not isinstance(row, StateRow):
        return NO_BOOKS if row is None else None
    try:
        return unpacked(row.state, None).books
    except DecodeError:
        return None


def request_ids(table: Table, identities: Sequence[bytes]) -> list[list[str] | None]:
    return [
        None if books is None else [x.request_id for x in books.tasks.values() if x.receiver]
        for books in map(books_in, table.load(identities))
    ]


def first_troubled(table: Table) -> Trouble | None:
    with table._request() as sql:
        found = sql.ask(
            f"SELECT id FROM otpy_keys {sql.by_alarm} WHERE horde_id = :horde AND "
            f"alarm IS NOT NULL ORDER BY alarm DESC, id DESC LIMIT {COUNTED_ROWS + 1}",
            horde=table.troubled_id,
        )
        if not found:
            return None
        ids = [id_ for (id_,) in found[:COUNTED_ROWS]]
        read = _within_budget(sql, ids)
        rows = sql.ask(
            f"SELECT id, class_name, key_text, state FROM otpy_keys WHERE {listed(read)}"
        )
    by_id = {id_: (f"{cls} {key}", _troubled_in(state)) for id_, cls, key, state in rows}
    keys = [by_id[id_] for id_ in read if id_ in by_id]
    tasks = [(key, task) for key, troubled in keys for task in troubled]
    unread = len(ids) - len(read)  # each unread row has at least one failed or stuck task
    if not tasks:  # the tasks in the rows that were read have recovered since the first query
        return Trouble(None, None, unread, is_exact=False) if unread else None
    is_exact = len(read) == len(found) and all(task for _, task in tasks)
    return Trouble(*tasks[0], len(tasks) + unread, is_exact)


def _within_budget(sql: Dialect, ids: list[str]) -> list[str]:
    """Return as many of the first ids as it takes for their states to reach ``COUNTED_BYTES``."""
    taken = total = 0
    # MySQL has to read a whole state to measure it, so the first queries cover only a few rows.
    while step := ids[taken : 4 * taken + 4]:
        query = f"SELECT id, length(state) FROM otpy_keys WHERE {listed(step)}"
        lengths: dict[str, int] = dict(sql.ask(query))
        for id_ in step:
            taken += 1
            total += lengths.get(id_, 0)
            if total >= COUNTED_BYTES:
                return ids[:taken]
    return ids


def _troubled_in(state: object) -> list[Task | None]:
    """Return the failed or stuck tasks in a row, or ``[None]`` if the row is damaged."""
    books = books_in(StateRow(state, "", None, 0)) if type(state) is bytes else None
    return [None] if books is None else [x for x in books.tasks.values() if x.is_troubled]


def remove_row(table: Table, identity: bytes, cls: type | None) -> None:
    """Delete the row of a server that cannot delete itself, after archiving its receipts."""
    books = books_in(table.load([identity])[0]) or NO_BOOKS
    if books.receipts and (error := archive.add(table, [(identity, books.receipts)])[0]):
        raise error
    key = decode(bytes(PARTS.decode(identity)[2]))
    _remove(table, identity, cls, key)
    log_dropped(f"{shown(key, 200)} of the horde {table.horde}", books.tasks.values())


def _remove(table: Table, identity: bytes, cls: Any, key: Any) -> None:
    row = cls and row_of(cls)
    if row is None or (change := table.user_table(row).change(key, None)) is None:
        return table.remove(identity)
    for _ in range(REMOVE_ATTEMPTS):
        [[tag]] = table.tags([[table._id(identity)]])
        [outcome] = table.write([Write(identity, (cls, key), tag, None, user_row=change)])
        if isinstance(outcome, StoreError):
            raise outcome
        if outcome or tag is None:
            return None
    raise StoreError(
        "the server's row in the table otpy_keys was not deleted, because it keeps changing or "
        "has an unknown format"
    )


def trouble_text(key: str | None, task: Task | None, total: int, is_exact: bool) -> str:
    """Describe the failed or stuck tasks. The caller puts "the horde NAME" before the text."""
    amount = f"{total:,}" if is_exact else f"at least {total:,}"
    kept = f"keeps {amount} failed or stuck {'task' if total == 1 else 'tasks'}"
    if key is None:
        return kept
    if task is None:
        return f"cannot read the saved tasks of {key}, and {kept}"
    what = "has failed" if task.at is None else "makes no progress"
    return (
        f"keeps a task that {what} ({amount} failed or stuck in all): {task.name} of {key}: "
        f"{last_error(task)}. Use 'otpy tasks' to list, retry or discard such tasks. Retrying a "
        "task may repeat an effect, and discarding it loses its work"
    )


def last_error(task: Task) -> str | None:
    if task.is_troubled and task.at is not None and not task.blocks:
        return "its method crashes" if task.deliveries else "its attempts end with their node"
    return task.error


def log_dropped(key: str, tasks: Iterable[Task]) -> None:
    """Log the unfinished tasks that are dropped because their server is deleted."""
    if names := [f"{task.name} ({task.id})" for task in tasks]:
        LOG.warning("the deletion of %s drops its tasks: %s", key, ", ".join(names))
