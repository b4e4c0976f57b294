"""The rows of a Redis ledger that stay on the server until a transaction needs them."""

import json
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from otpy.cron import _row_copy as row_copy
from otpy.cron._redis_scripts import FETCH, KEYS, PAGE_ROWS
from otpy.cron._tables import ENDED as ENDED_RANGE
from otpy.cron._tables import SECONDS, STORED, Row
from otpy.terms.errors import StoreError

SOLE, ENDED, FAILED, OVER, NAMED = KEYS[-5:]
ENTRY, SLOT = "otpy_cron_entry", "otpy_cron_slot"
STARTED, FINISHED, CHANGE = 8, 9, 5  # columns
as_json = json.JSONEncoder(separators=(",", ":")).encode


class History:
    """Fetches finished slots, and stored entries that are over, for one transaction."""

    def __init__(self, copy: sqlite3.Connection, epoch: str, ask: Callable[..., Any]) -> None:
        self._copy, self._epoch, self._ask = copy, epoch, ask
        self._fetched: dict[Row, Row] = {}

    def slots(self, keys: Iterable[tuple[str, str]]) -> None:
        absent = [key for key in keys if not row_copy.read_row(self._copy, (SLOT, *key))]
        self._fetch(SLOT, [as_json((SLOT, *key)) for key in absent])

    def entries(self, names: Iterable[str]) -> None:
        absent = [name for name in names if not row_copy.read_row(self._copy, (ENTRY, name))]
        self._fetch(ENTRY, [as_json((ENTRY, name)) for name in absent])

    def latest(self, names: Iterable[str], most: int) -> None:
        """Fetch the last ``most`` slots of each entry with a result, and as many without one."""
        self._scan(SLOT, _of_names(names), most)

    def finished(self, periods: Sequence[tuple[int, int]], most: int) -> None:
        """Fetch the last slots that finished in each period."""
        for key in (SOLE, ENDED):
            self._scan(SLOT, [("ZREVRANGEBYSCORE", key, high, low) for low, high in periods], most)

    def failed(self, most: int) -> None:
        self._scan(SLOT, [("ZREVRANGEBYSCORE", FAILED, "+inf", 0)], most)

    def started(self, name: str | None, most: int) -> None:
        of_all = [("ZREVRANGEBYSCORE", key, "+inf", 0) for key in (SOLE, ENDED)]
        for range_ in of_all if name is None else _of_names([name]):
            count = most + 1
            while len(rows := self._scan(SLOT, [range_], count)) >= count:
                # The remaining slots had started when the last of these rows finished.
                if sum((r[STARTED] or r[FINISHED]) > rows[-1][FINISHED] for r in rows) >= most:
                    break
                count *= 2

    def prunable(self, before: int, most: int) -> None:
        """Fetch the oldest slots that may be deleted, and the last slot of each entry concerned."""
        count = most
        while True:
            rows = self._scan(SLOT, [("ZRANGEBYSCORE", ENDED, 0, before - 1)], count)
            latest = self._scan(SLOT, _of_names({row[0] for row in rows}), 1)
            last = dict(sorted((row[0], row[FINISHED]) for row in latest))
            if len(rows) < count or sum(r[FINISHED] < last.get(r[0], 0) for r in rows) >= most:
                return
            count *= 2

    def entries_between(self, bounds: Iterable[tuple[int, int]], most: int) -> None:
        """Fetch stored entries by their column ``change``."""
        self._scan(ENTRY, [("ZRANGEBYSCORE", OVER, -high, -low) for low, high in bounds], most)

    def names(self, match: str, after: str, most: int) -> None:
        """Fetch the first stored entries after ``after`` whose name contains ``match``."""
        last = f"\0{STORED}{after}\1"
        while last and most > 0:
            count = PAGE_ROWS if match else most
            query = "ZRANGEBYLEX", NAMED, f"({last}", "(\1", "LIMIT", 0, count
            ((rows, last),) = self._fetch(ENTRY, [query], match)
            most -= len(rows)

    def absent_entries(self) -> int:
        here = [-row[CHANGE] // SECONDS for key, row in self._fetched.items() if key[0] == ENTRY]
        return int(self._ask("ZCOUNT", OVER, 0, SECONDS - 1)) - here.count(ENDED_RANGE)

    def _scan(self, table: str, ranges: Sequence[Row], most: int) -> list[Row]:
        """Fetch and return the first ``most`` rows of each range that are still unchanged here."""
        changed = {*row_copy.changed_keys(self._copy)}
        most += len(changed & self._fetched.keys())
        found: list[Row] = []
        offset = 0
        while ranges and (count := min(most - offset, PAGE_ROWS)) > 0:
            answers = self._fetch(table, [(*one, "LIMIT", offset, count) for one in ranges])
            found += [row for rows, _ in answers for row in rows]
            ranges = [one for at, one in enumerate(ranges) if len(answers[at][0]) == count]
            offset += count
        return [row for row in found if row_copy.key_of(table, row) not in changed]

    def _fetch(self, table: str, queries: Sequence[object], match: str = "") -> list[Any]:
        """Put the rows of queries into the copy, and return the answers of ``FETCH``."""
        answers: list[Any] = []
        while part := queries[len(answers) : len(answers) + PAGE_ROWS]:
            page = self._ask("EVAL", FETCH, len(KEYS), *KEYS, self._epoch, match, as_json(part))
            if page is None:
                raise StoreError("Redis has restarted or lost data during the transaction")
            answers += json.loads(page)
        if found := {row_copy.key_of(table, row): row for rows, _ in answers for row in rows}:
            unchanged = sorted(found.keys() - row_copy.changed_keys(self._copy))
            row_copy.write_rows(self._copy, {key: found[key] for key in unchanged})
            self._fetched |= found
        return answers


def _of_names(names: Iterable[str]) -> list[Row]:
    """Return two ranges for each entry: its slots with a result, and the others."""
    starts = [f"({name}\0{group}" for name in names for group in "rs"]
    return [("ZREVRANGEBYLEX", NAMED, f"{start}~", start) for start in starts]
