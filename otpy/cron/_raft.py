"""A ledger in a Raft cluster of the program's own nodes: no database is needed.

Each process that uses the ledger has a copy in memory (``_row_copy.py``). A transaction first gets
the changes that the copy has missed, and in the end sends the rows that it has changed
(``cron/_machines/raft_ledger.py``). So all members store the same rows, whatever version of SQLite
a node has.
"""

import json
import sqlite3
from collections.abc import Generator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from typing import Any, cast

from otpy import ra
from otpy._runtime._current import current
from otpy._runtime.ports import Clock
from otpy._runtime.waiting import pause_before_retry
from otpy._system.dates import datetime, utc_time
from otpy.cron import _row_copy as row_copy
from otpy.cron._database import Database, check_format, read_number
from otpy.cron._machines.raft_ledger import LOCK_TIME, Changes, Key, changes_since, whole
from otpy.cron._sqlite import SqliteTransaction
from otpy.cron._tables import ADDED_TABLES
from otpy.ra._requests import store_errors
from otpy.terms.errors import StoreError
from otpy.terms.names import At

CLUSTER = "cron"
LOCK_PAUSE = 0.01  # seconds between two attempts to get the lock
IGNORED_TABLE, FORMAT = "changed", "otpy cron row 1"


class RaftDatabase(Database):
    """The ledger as one process uses it. Its clock is that of the cluster's leader.

    Requests go to the members on ``nodes``, or else to the member on this node.
    """

    needs_node = True

    def __init__(self, cluster: str = CLUSTER, nodes: Sequence[str] = ()) -> None:
        self.cluster, self.nodes = cluster, nodes
        self._server = [At(cluster, node) for node in nodes] or cluster
        self._who = ""  # names the latest transaction
        self._may_hold_lock = False  # for a transaction of which a command went unanswered
        self._version = -1  # the version of the copy; -1 if it has to be made anew
        self._copy: sqlite3.Connection | None = None
        self._envelopes = Envelopes()
        self._clock: Clock | None = None
        self._ahead = 0.0  # seconds from this node's monotonic clock to the leader's

    def open(self) -> None:
        with self.transaction() as made:
            check_format(read_number(made, "format"))

    def exists(self) -> bool:
        self.open()
        return True

    @contextmanager
    def transaction(self, exclusive: bool = True) -> Generator[SqliteTransaction]:
        if not exclusive:
            raise row_copy.no_tables_of_jobs("Raft")
        copy = self._begin()
        changes: Changes = {}
        try:
            copy.execute("BEGIN")
            yield SqliteTransaction(copy)
            changes = self._envelopes.wrap(row_copy.changed_rows(copy))
            answer = self._command("commit", changes)
            self._may_hold_lock = False
            if answer != "committed":
                raise StoreError(f"{self._name}: the transaction took more than {LOCK_TIME:g} s")
            copy.execute("COMMIT")
            self._envelopes.unwrap(changes)
            self._version += bool(changes)
        except BaseException as error:
            copy.execute("ROLLBACK")
            if not changes and isinstance(error, Exception):  # else this process ends
                self._unlock()
            if isinstance(error, sqlite3.Error):
                raise StoreError(f"{self._name}: {error}") from error
            raise

    @contextmanager
    def reading(self) -> Generator[SqliteTransaction]:
        missed = None
        if self._version >= 0 and not self.nodes:  # another node's release may lack this query
            missed = self._query(partial(changes_since, self._version))
        if missed is None:
            with self.transaction() as made:
                yield made
            return
        try:
            yield SqliteTransaction(self._catch_up(missed))
        except sqlite3.Error as error:
            raise StoreError(f"{self._name}: {error}") from error

    def _begin(self) -> sqlite3.Connection:
        node = current().node
        if self._may_hold_lock:
            self._command("commit", {})
        # With a new name, a late commit of the transaction before cannot pass for one of this.
        self._who, self._may_hold_lock = f"{node.entropy.getrandbits(64):x}", True
        until = node.clock.now() + 2 * LOCK_TIME
        copied: Changes | None = None
        while True:
            answer: Any = self._command("begin", self._version)
            if answer == "behind":
                copied = self._read_all(copied)
            elif answer != "locked":
                break
            elif node.clock.now() > until:
                raise StoreError(f"{self._name}: other nodes keep the ledger locked")
            else:
                pause_before_retry(LOCK_PAUSE)
        time, missed = answer
        self._clock, self._ahead = node.clock, time - node.clock.now()
        return self._catch_up(missed)

    def _catch_up(self, missed: list[Changes]) -> sqlite3.Connection:
        copy = self._connected()
        for changes in missed:
            row_copy.write_rows(copy, self._envelopes.unwrap(changes))
        self._version += len(missed)
        return copy

    def _read_all(self, copied: Changes | None) -> Changes:
        """Copy all rows, and return them.

        If the copy has the rows ``copied``, only the difference is written. That is quick enough to
        catch up with busy nodes.
        """
        version, rows = self._query(whole)
        copy, self._version = self._connected(), -1
        if copied is None:
            row_copy.remove_rows(copy)
            copied, self._envelopes = {}, Envelopes()
        changes: Changes = dict.fromkeys(copied.keys() - rows.keys())
        changes |= {key: row for key, row in rows.items() if copied.get(key) != row}
        row_copy.write_rows(copy, self._envelopes.unwrap(changes))
        self._version = version
        return cast("Changes", rows)

    def _connected(self) -> sqlite3.Connection:
        self._copy = self._copy or row_copy.new_copy()
        return self._copy

    def _query(self, function: Any) -> Any:
        with store_errors(self.cluster):
            return ra.consistent_query(self._server, function, timeout=self.request_timeout).value

    def _command(self, what: str, value: Any) -> Any:
        try:
            with store_errors(self.cluster):
                return ra.process_command(
                    self._server, (what, self._who, value), timeout=self.request_timeout
                ).reply
        except StoreError:
            self._version = -1
            raise

    def _unlock(self) -> None:
        with suppress(StoreError):  # the lock ends by itself
            self._command("commit", {})
            self._may_hold_lock = False

    @property
    def _name(self) -> str:
        return f"the Raft cluster {self.cluster!r}"

    def now(self) -> datetime:
        if self._clock is None:
            return utc_time(current().node.clock.wall())
        return utc_time(self._clock.now() + self._ahead)

    def again(self) -> "RaftDatabase":
        return RaftDatabase(self.cluster, self.nodes)

    def close(self) -> None:
        copy, self._copy = self._copy, None
        self._version = -1
        if copy is not None:
            copy.close()


class Envelopes:
    """The envelopes that are in use, as of the version of one copy.

    A row of a table that a migration has added travels in an *envelope*: a row of three values for
    the scratch table "changed". So a new table needs no new machine version, which would rule out a
    rollback. Envelopes are never deleted, but emptied and used again. Stored ledgers have this
    form, so it must not change.
    """

    def __init__(self) -> None:
        self._contents: dict[Key, Key] = {}  # the key of the row in each

    def wrap(self, changes: Changes) -> Changes:
        wrapped = {key: row for key, row in changes.items() if key[0] not in ADDED_TABLES}
        used = {key: envelope for envelope, key in self._contents.items()}
        free = (one for n in count() if (one := (IGNORED_TABLE, str(n))) not in self._contents)
        for key in sorted(changes.keys() - wrapped.keys()):
            content = (json.dumps(key), json.dumps(changes[key])) if changes[key] else (None, None)
            wrapped[used.get(key) or next(free)] = (FORMAT, *content)
        return wrapped

    def unwrap(self, changes: Changes) -> Changes:
        """Take up changes that the cluster has stored, and return them as the copy needs them."""
        rows: Changes = {self._contents.pop(key): None for key in changes if key in self._contents}
        for key, row in changes.items():
            if key[0] != IGNORED_TABLE:
                rows[key] = row
            elif row is not None and row[1] is not None:
                self._contents[key] = inner = tuple(json.loads(row[1]))
                rows[inner] = tuple(json.loads(row[2]))
        # A later version may have added tables.
        return {key: row for key, row in rows.items() if key[0] in row_copy.KEYS}
