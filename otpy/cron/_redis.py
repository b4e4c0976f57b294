"""A ledger in Redis or Valkey.

Each process has a copy in memory (``_row_copy.py``) of all rows but the history. A transaction
locks the ledger, and runs on that copy. The lock has a time limit, and a commit is refused if
another process has taken it since. ``_redis_scripts.py`` describes the keys.
"""

import json
import secrets
import sqlite3
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from typing import Any

from otpy._stores.redis_driver import primary_of
from otpy._system import clocks
from otpy._system.dates import datetime, utc_time
from otpy.cron import _row_copy as row_copy
from otpy.cron._database import Database, check_format, read_number, span, warn_of_risks
from otpy.cron._machines.raft_ledger import LOCK_TIME, Changes
from otpy.cron._redis_history import History, as_json
from otpy.cron._redis_scripts import BEGIN, COMMIT, KEYS
from otpy.cron._sqlite import SqliteTransaction
from otpy.cron._tables import STATE_FORMAT
from otpy.terms.errors import StoreError

LOCK_PAUSE = 0.005  # seconds between two attempts to get the lock, at first
ATTEMPTS_WITHOUT_LOCK = 4  # attempts of ``overwriting``
FULL = (
    "it has reached maxmemory (OOM); raise that, or lower the option keep of Cron, which deletes "
    "the history of older runs"
)
LOST = f"the transaction has lost its lock: it took over {LOCK_TIME:g} s, or the server lost data"


class RedisDatabase(Database):
    """The ledger as one process uses it. Raises ``BadArgument`` for a bad URL."""

    def __init__(self, url: object) -> None:
        self.url = url
        self._primary = primary_of(url)
        self._name = secrets.token_hex(8)  # begins the name of each of its transactions
        self._copy: sqlite3.Connection | None = None
        self._epoch = ""  # the epoch of the copy
        self._number = 0  # the number of the latest change that the copy has
        self._since = 0  # the latest number at the time when the copy was begun
        self._ahead: float | None = None  # seconds from the monotonic clock to the server's
        self._is_checked = False

    def open(self) -> None:
        if not self._is_checked:
            until = clocks.monotonic() + self.request_timeout
            self._primary.check_eviction(self._primary.inspected(until))
        with self.reading() as made:
            check_format(version := read_number(made, "format"))
        if not version:
            with self.transaction() as made:
                made.write(STATE_FORMAT)
        if not self._is_checked:
            warn_of_risks(self._primary.where, self._risks())
            self._is_checked = True

    def _risks(self) -> list[str]:
        until = clocks.monotonic() + self.request_timeout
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
    def transaction(self, exclusive: bool = True) -> Generator[SqliteTransaction]:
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
    def overwriting(self) -> Generator[SqliteTransaction]:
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
    def reading(self) -> Generator[SqliteTransaction]:
        with self._in_copy("") as copy:
            yield SqliteTransaction(copy)

    def need[T](self, fetch: Callable[[History], T]) -> T:
        return fetch(self._history)

    @contextmanager
    def _in_copy(self, who: str) -> Generator[sqlite3.Connection]:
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
            until = clocks.monotonic() + self.request_timeout
            connection = self._primary.connected(until)
            server = connection.info.get("run_id", ""), secrets.token_hex(8)
            known = self._epoch, self._number, self._since
            command = "EVAL", BEGIN, len(KEYS), *KEYS, who, *server, *known, span(LOCK_TIME)
            answer = self._primary.ask(connection, until, *command)
            if answer is None:  # the server is still building its indexes
                continue
            outcome, now, epoch, is_anew, number, since, page = answer
            self._ahead = now / span(1.0) - clocks.monotonic()
            if is_anew:
                self._epoch = ""
                row_copy.remove_rows(copy)
            row_copy.write_rows(copy, {tuple(key): row for key, row in json.loads(page)})
            self._epoch, self._number, self._since = epoch, number, since
            if outcome == "ready":
                return
            if outcome == "locked":
                locked_since = locked_since or clocks.monotonic()
                if clocks.monotonic() > locked_since + LOCK_TIME + self.request_timeout:
                    where = self._primary.where
                    raise StoreError(f"{where}: other nodes keep the ledger locked")
                time.sleep(LOCK_PAUSE + (clocks.monotonic() - locked_since) / 20)

    def _send(self, who: str, changes: Changes) -> Any:
        texts = [as_json(one) if one else "" for change in changes.items() for one in change]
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
        until = clocks.monotonic() + self.request_timeout
        return self._primary.ask(self._primary.connected(until), until, *command)

    def now(self) -> datetime:
        if self._ahead is None:
            seconds, microseconds = map(int, self._ask("TIME"))
            self._ahead = seconds + microseconds / span(1.0) - clocks.monotonic()
        return utc_time(clocks.monotonic() + self._ahead)

    def again(self) -> "RedisDatabase":
        return RedisDatabase(self.url)

    def close(self) -> None:
        self._primary.close()
        copy, self._copy, self._epoch = self._copy, None, ""
        if copy is not None:
            copy.close()
