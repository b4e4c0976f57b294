"""Runs ``horde.refresh_rows`` page by page, on a node that has the store.

The first steps go through the saved states and rewrite their rows in the user's table. The later
steps search the user's table for *orphans*: rows that belong to no durable server.

A user's row is written only while the server's row in ``otpy_keys`` is locked and still has the tag
that was read with the state, so a newer save always wins. The row in ``otpy_keys`` is not changed,
so running servers are not disturbed.

Each step runs in a process of its own, because it calls the user's code. Cursors and results are
plain values, so any node can run the next step.
"""

from collections.abc import Sequence
from functools import partial
from itertools import batched
from operator import methodcaller
from typing import Any, NamedTuple

from otpy import process
from otpy.horde._routing.key_values import identity, plain_child
from otpy.horde._rows.row import Row
from otpy.horde._rows.user_table import UserTable
from otpy.horde._storage import browsing
from otpy.horde._storage.batches import Postponed
from otpy.horde._storage.browsing import Columns
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.row_names import RowNames
from otpy.horde._storage.sql import Locked, RowRefused, Rows
from otpy.horde._storage.stored_key import key_in, stored_key
from otpy.horde._storage.table import StateRow, Table, Write
from otpy.terms.errors import BadArgument, StoreError

PAGE = 200  # the maximum number of rows that one step reads
BATCH = 25  # rows in one transaction; few, because their servers cannot save meanwhile
PAUSES = (0.0, 0.0, 0.2, 0.8)  # seconds before each retry of a locked or postponed row


class RefreshedPage(NamedTuple):
    """The result of refreshing one page. After the last page, ``cursor`` is None."""

    refreshed: int
    without_row: int  # refreshed states for which the user's function returned None
    failed: list[tuple[Any, str]]  # each key whose row could not be written, with the cause
    orphans: list[Any]
    cursor: Any


class Refresh:
    """Refreshes one page of the rows of one class. The methods raise ``StoreError``."""

    def __init__(self, queue: TableQueue, names: RowNames, cls: Any, row: Row) -> None:
        self.query = queue.query
        self.names = names
        self.cls = cls
        self.prefixes = browsing.prefixes(names, queue.table, cls)
        self.user_table: UserTable = queue.query(methodcaller("user_table", row))
        self.failed: dict[str, tuple[Any, str]] = {}  # key and cause, by the id in ``otpy_keys``
        self.without_row: set[str] = set()

    def step(self, cursor: Any) -> RefreshedPage:
        prefixes, after = cursor or (self.prefixes, None)
        return self._write_page(prefixes, after) if prefixes else self._find_orphans(after)

    def _write_page(self, prefixes: list[str], after: browsing.Cursor | None) -> RefreshedPage:
        page, cursor = self.query(
            lambda table: browsing.page(self.names, table, prefixes[0], after, True, self.cls)
        )
        again = self._write_rows(page)
        for pause in PAUSES:
            held_up = [id_ for id_ in again if self.failed.pop(id_, None)]
            if held_up:
                process.sleep(pause)
            if again:
                again = self._write_rows(self.query(partial(browsing.rows_of_ids, ids=again)))
        rest = (prefixes, (cursor[0], min(PAGE, cursor[1]))) if cursor else (prefixes[1:], None)
        without_row = len(self.without_row - self.failed.keys())
        return RefreshedPage(
            len(page) - len(self.failed), without_row, [*self.failed.values()], [], rest
        )

    def _write_rows(self, rows: Rows) -> list[str]:
        """Write the user's rows for these saved states, and return the ids that need a retry.

        A server whose state keeps changing does not count as failed, because its own saves write
        its row.
        """
        writes = {x.id: write for x in map(Columns._make, rows) if (write := self._write_of(x))}
        results: list[bool | StoreError] = []
        for batch in batched(writes.values(), BATCH, strict=False):
            results += self.query(partial(_write_batch, batch))
        again: list[str] = []
        for (id_, write), result in zip(writes.items(), results, strict=True):
            if isinstance(result, StoreError):
                self.failed[id_] = write.child[1], str(result)
            if result is False or isinstance(result, (Locked, Postponed)):
                again.append(id_)
        return again

    def _write_of(self, columns: Columns) -> Write | None:
        key = columns.key_text
        try:
            key = key_in(columns)
            state = stored_key(self.names, columns, self.cls).state
            values = self.user_table.values(state)
            change = self.user_table.change(key, values)
        except (RowRefused, BadArgument) as error:
            self.failed[columns.id] = key, str(error)
            return None
        if values is None:
            self.without_row.add(columns.id)
        if change is None:
            return None
        same = StateRow(b"", columns.tag, None, 0)
        return Write(columns.identity, (self.cls, key), columns.tag, same, user_row=change)

    def _find_orphans(self, after: tuple[Any, ...] | None) -> RefreshedPage:
        page = self.query(partial(self._user_keys, after, None))
        if not page:
            return RefreshedPage(0, 0, [], [], None)
        if suspects := self._without_key(page):
            # Read the page again, because a server may have been deleted meanwhile, together with
            # its row in the user's table. That row must not be reported as lacking a server.
            still_there = self.query(partial(self._user_keys, after, page[-1]))
            suspects = self._without_key([row for row in still_there if row in suspects])
        orphans = [plain_child((self.cls, self.user_table.keys_of(x)[0]))[1] for x in suspects]
        return RefreshedPage(0, 0, [], orphans, ([], page[-1]))

    def _user_keys(
        self, after: tuple[Any, ...] | None, last: tuple[Any, ...] | None, table: Table
    ) -> Rows:
        """Return the user's table's keys that follow ``after``: one page, or up to ``last``."""
        if (vendor := self.user_table.vendor) is None:
            return []
        columns = [*map(vendor.quoted, self.user_table.key)]
        key = ", ".join(columns)
        terms = [f"{column} IS NOT NULL" for column in columns]
        values: dict[str, Any] = {}
        for name, operator, bound in (("after", ">", after), ("last", "<=", last)):
            if bound is not None:
                parts = {f"{name}{at}": part for at, part in enumerate(bound)}
                terms.append(f"({key}) {operator} (:{', :'.join(parts)})")
                # This condition is redundant, but MySQL needs it to use the index.
                terms.append(f"{columns[0]} {operator[0]}= :{name}0")
                values |= parts
        where = " AND ".join(terms)
        query = f"SELECT {key} FROM {self.user_table.name} WHERE {where} ORDER BY {key}"
        with table._request() as sql:
            return sql.ask(query if last else f"{query} LIMIT {PAGE}", **values)

    def _without_key(self, rows: Rows) -> Rows:
        groups = [*map(self._identities, rows)]
        tags = self.query(lambda table: table.tags([[*map(table._id, one)] for one in groups]))
        return [row for row, found in zip(rows, tags, strict=True) if not any(found)]

    def _identities(self, row: tuple[Any, ...]) -> list[bytes]:
        own = [identity((self.cls, key)) for key in self.user_table.keys_of(row)]
        return [other for one in own for other in self.names.identities(self.cls, one)]


def _write_batch(writes: Sequence[Write], table: Table) -> list[bool | StoreError]:
    """Return the outcomes of ``writes``, but raise an error that concerns the whole table."""
    results = table.write(writes)
    for write, result in zip(writes, results, strict=True):
        if not isinstance(result, (bool, Locked, RowRefused)) and write.user_row is not None:
            try:
                with table._request() as sql:
                    sql.ask(write.user_row.dry_run())
            except StoreError:
                raise result from None
    return results
