"""A ledger in Redis or Valkey.

Each process has a copy in memory (``row_copy.py``) of all rows but the history. A transaction locks
the ledger, gets the rows that have changed since the last one, fetches the history that it needs,
and in the end sends the rows that it has changed. The lock has a time limit. A commit is refused if
another process has taken it since. ``docs/internals.md`` describes the keys.
"""

import json
import secrets
import sqlite3
import time
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import Any

from otpy._stores.redis import primary_of
from otpy.cron import row_copy, stored
from otpy.cron._machines.raft_ledger import LOCK_TIME, Changes
from otpy.cron._redis_scripts import BEGIN, COMMIT, FETCH, KEYS, PAGE_ROWS
from otpy.cron.database import STATE_FORMAT, Database, Row, T, check_format, span, stored_format
from otpy.cron.ledger import STORED
from otpy.cron.sqlite import SqliteTransaction
from otpy.cron.stored import SECONDS
from otpy.runtime.logger import logger
from otpy.terms.errors import StoreError

LOG = logger("otpy.cron")
LOCK_PAUSE = 0.005  # seconds between two attempts to get the lock, at first
ATTEMPTS_WITHOUT_LOCK = 4  # of ``overwriting``
SOLE, ENDED, FAILED, OVER, NAMED = KEYS[-5:]
ENTRY, SLOT = "otpy_cron_entry", "otpy_cron_slot"
STARTED, FINISHED, CHANGE = 8, 9, 5  # columns
FULL = "it has reached maxmemory (OOM); raise that, or lower the option keep of Cron"
LOST = f"the transaction has lost its lock: it took over {LOCK_TIME:g} s, or the server lost data"
_json = json.JSONEncoder(separators=(",", ":")).encode


class RedisDatabase(Database):
    """The ledger as one process uses it. Raises ``BadArgument`` for a bad URL."""

    def __init__(self, url: object) -> None:
        self.url = url
        self._primary = primary_of(url)
        self._name = secrets.token_hex(8)  # begins the name of each of its transactions
        self._copy: sqlite3.Connection | None = None
        self._epoch = ""  # of the copy
        self._number = 0  # of the latest change that the copy has
        self._since = 0  # the latest number at the time when the copy was begun
        self._ahead: float | None = None  # seconds from the monotonic clock to the server's
        self._is_checked = False

    def open(self) -> None:
        with self.reading() as made:
            check_format(version := stored_format(made))
        if not version:
            with self.transaction() as made:
                made.write(STATE_FORMAT)
        if not self._is_checked:
            for risk in self._risks():
                where = self._primary.where
                LOG.warning("cron may repeat or lose slots, because of %s: %s", where, risk)
            self._is_checked = True

    def _risks(self) -> list[str]:
        until = time.monotonic() + self.request_timeout
        connection = self._primary.connected(until)
        risks = self._primary.risks(connection, until)
        when = self._primary.setting(connection, "appendfsync", until)
        if connection.info.get("aof_enabled") == "0":
            risks.append(
                "with appendonly no a restart loses the latest rows, or all; set appendonly yes "
                "and appendfsync always"
            )
        elif when not in (None, "always"):
            risks.append(f"with appendfsync {when} a crash loses the latest rows; set always")
        return risks

    def exists(self) -> bool:
        return bool(self._ask("EXISTS", KEYS[0]))

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[SqliteTransaction, None, None]:
        if not exclusive:
            raise row_copy.no_tables_of_jobs("Redis")
        with self._in_copy(who := self._new_name()) as copy:
            try:
                yield SqliteTransaction(copy)
                changes = row_copy.changed_rows(copy)
            except Exception:
                with suppress(StoreError):  # the lock ends by itself
                    if self._primary.connection is not None:  # or a second timeout may follow
                        self._commit(copy, who, {})
                raise
            copy.rollback()  # it may have fetched history
            self._commit(copy, who, changes)

    @contextmanager
    def overwriting(self) -> Generator[SqliteTransaction, None, None]:
        with self._in_copy("") as copy:
            yield SqliteTransaction(copy)
            changes = row_copy.changed_rows(copy)
        # A commit without a name succeeds while nobody has the lock. The copy gets its rows later.
        if all(isinstance(self._send("", changes), str) for _ in range(ATTEMPTS_WITHOUT_LOCK)):
            with self._in_copy(who := self._new_name()) as copy:
                copy.rollback()
                self._commit(copy, who, changes)

    def _new_name(self) -> str:
        """Name a transaction, so that a late commit of the one before cannot pass for its own."""
        return f"{self._name} {secrets.token_hex(8)}"

    @contextmanager
    def reading(self) -> Generator[SqliteTransaction, None, None]:
        with self._in_copy("") as copy:
            yield SqliteTransaction(copy)

    def need(self, fetch: Callable[["History"], T]) -> T:
        return fetch(self._history)

    @contextmanager
    def _in_copy(self, who: str) -> Generator[sqlite3.Connection, None, None]:
        """Begin a transaction in the copy, which is up to date, and undo it in the end."""
        self.is_full = False
        copy = self._copy = self._copy or row_copy.new_copy()
        try:
            self._catch_up(copy, who)
            copy.execute("BEGIN")
            self._history = History(copy, self._epoch, self._ask)
            yield copy
        except sqlite3.Error as error:
            raise StoreError(f"{self._primary.where}: {error}") from error
        finally:
            copy.rollback()

    def _catch_up(self, copy: sqlite3.Connection, who: str) -> None:
        """Bring the copy up to date, and take the lock for ``who`` unless that is empty."""
        locked_since: float | None = None
        while True:
            until = time.monotonic() + self.request_timeout
            connection = self._primary.connected(until)
            server = connection.info.get("run_id", ""), secrets.token_hex(8)
            known = self._epoch, self._number, self._since
            command = "EVAL", BEGIN, len(KEYS), *KEYS, who, *server, *known, span(LOCK_TIME)
            answer = self._primary.ask(connection, until, *command)
            if answer is None:  # the server is still building its indexes
                continue
            outcome, now, epoch, is_anew, number, since, page = answer
            self._ahead = now / span(1.0) - time.monotonic()
            if is_anew:
                self._epoch = ""
                row_copy.remove_rows(copy)
            row_copy.write_rows(copy, {tuple(key): row for key, row in json.loads(page)})
            self._epoch, self._number, self._since = epoch, number, since
            if outcome == "ready":
                return
            if outcome == "locked":
                locked_since = locked_since or time.monotonic()
                if time.monotonic() > locked_since + LOCK_TIME + self.request_timeout:
                    where = self._primary.where
                    raise StoreError(f"{where}: other nodes keep the ledger locked")
                time.sleep(LOCK_PAUSE + (time.monotonic() - locked_since) / 20)

    def _send(self, who: str, changes: Changes) -> Any:
        texts = [_json(one) if one else "" for change in changes.items() for one in change]
        return self._ask("EVAL", COMMIT, len(KEYS), *KEYS, who, *texts)

    def _commit(self, copy: sqlite3.Connection, who: str, changes: Changes) -> None:
        outcome = self._send(who, changes)
        self.is_full = outcome == "full"
        if isinstance(outcome, str):
            raise StoreError(f"{self._primary.where}: {FULL if self.is_full else LOST}")
        number, not_live = outcome
        row_copy.write_rows(copy, changes | {tuple(json.loads(key)): None for key in not_live})
        self._number = number

    def _ask(self, *command: object) -> Any:
        until = time.monotonic() + self.request_timeout
        return self._primary.ask(self._primary.connected(until), until, *command)

    def now(self) -> datetime:
        if self._ahead is None:
            seconds, microseconds = map(int, self._ask("TIME"))
            self._ahead = seconds + microseconds / span(1.0) - time.monotonic()
        return datetime.fromtimestamp(time.monotonic() + self._ahead, UTC)

    def again(self) -> "RedisDatabase":
        return RedisDatabase(self.url)

    def close(self) -> None:
        self._primary.close()
        copy, self._copy, self._epoch = self._copy, None, ""
        if copy is not None:
            copy.close()


class History:
    """Fetches finished slots, and stored entries that are over, for one transaction."""

    def __init__(self, copy: sqlite3.Connection, epoch: str, ask: Callable[..., Any]) -> None:
        self._copy, self._epoch, self._ask = copy, epoch, ask
        self._fetched: dict[Row, Row] = {}

    def slots(self, keys: Iterable[tuple[str, str]]) -> None:
        """Fetch slots by the name of their entry and their id."""
        absent = [key for key in keys if not row_copy.read_row(self._copy, (SLOT, *key))]
        self._fetch(SLOT, [_json((SLOT, *key)) for key in absent])

    def entries(self, names: Iterable[str]) -> None:
        """Fetch rows of ``otpy_cron_entry``."""
        absent = [name for name in names if not row_copy.read_row(self._copy, (ENTRY, name))]
        self._fetch(ENTRY, [_json((ENTRY, name)) for name in absent])

    def latest(self, names: Iterable[str], most: int) -> None:
        """Fetch the last slots of each entry, and for its last successes and failures."""
        self._scan(SLOT, _of_names(names), most)

    def finished(self, periods: Sequence[tuple[int, int]], most: int) -> None:
        """Fetch the last slots that finished in each period."""
        for key in (SOLE, ENDED):
            self._scan(SLOT, [("ZREVRANGEBYSCORE", key, high, low) for low, high in periods], most)

    def failed(self, most: int) -> None:
        """Fetch the slots that have failed last."""
        self._scan(SLOT, [("ZREVRANGEBYSCORE", FAILED, "+inf", 0)], most)

    def started(self, name: str | None, most: int) -> None:
        """Fetch the slots that started last, of one entry or of all."""
        of_all = [("ZREVRANGEBYSCORE", key, "+inf", 0) for key in (SOLE, ENDED)]
        for range_ in of_all if name is None else _of_names([name]):
            count = most + 1
            while len(rows := self._scan(SLOT, [range_], count)) >= count:
                # The remaining slots had started when the last of these rows finished.
                if sum((r[STARTED] or r[FINISHED]) > rows[-1][FINISHED] for r in rows) >= most:
                    break
                count *= 2

    def prunable(self, before: int, most: int) -> None:
        """Fetch the oldest slots that are not the last of their entry, and for that last one."""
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
        """Return the number of ended entries that have not been fetched."""
        here = [-row[CHANGE] // SECONDS for key, row in self._fetched.items() if key[0] == ENTRY]
        return int(self._ask("ZCOUNT", OVER, 0, SECONDS - 1)) - here.count(stored.ENDED)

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
            page = self._ask("EVAL", FETCH, len(KEYS), *KEYS, self._epoch, match, _json(part))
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
