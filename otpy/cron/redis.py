"""A ledger in Redis or Valkey.

Each process that uses the ledger has a copy in memory (``row_copy.py``). A transaction locks the
ledger, gets the rows that have changed since the last one, and in the end sends those that it has
changed. The lock has a time limit. A commit is refused if another process has taken it since.

| ``otpy:{cron}:`` and | contents; no key has an expiry                                   |
|----------------------|------------------------------------------------------------------|
| ``rows``             | a hash: each row under its table and key, both in JSON           |
| ``order``            | a sorted set: for each row the number of its latest change       |
| ``gone``             | the same for the latest rows that were deleted                   |
| ``state``            | a hash: the format, the lock, the latest number, and the *epoch* |

The numbers of changes mean something only within an epoch. A new one begins when the server has
restarted or failed over, or when the keys do not match each other. All copies are then made anew.
"""

import json
import secrets
import sqlite3
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import Any, Final

from otpy._stores.redis import primary_of
from otpy.cron._machines.raft_ledger import LOCK_TIME, Changes
from otpy.cron.database import STATE_FORMAT, Database, check_format, span, stored_format
from otpy.cron.row_copy import changed_rows, new_copy, no_tables_of_jobs, remove_rows, write_rows
from otpy.cron.sqlite import SqliteTransaction
from otpy.runtime.logger import logger
from otpy.terms.errors import StoreError

LOG = logger("otpy.cron")
KEYS = tuple(f"otpy:{{cron}}:{name}" for name in ("rows", "order", "gone", "state"))
LOCK_PAUSE = 0.005  # seconds between two attempts to get the lock
PAGE_ROWS = 1000  # of one answer, during which the server serves nobody else
KEPT_DELETIONS = 20_000  # a copy that has missed more of them is made anew

# Returns the next page of changes. With the last one it takes the lock for ``who``, if it can.
BEGIN: Final = """
local rows, order, gone, state = unpack(KEYS)
local who, server, fresh, known = unpack(ARGV, 1, 4)
local after, since, lasts, most = tonumber(ARGV[5]), tonumber(ARGV[6]), ARGV[7], tonumber(ARGV[8])
local clock = redis.call('TIME')
local now = clock[1] * 1000000 + clock[2]
local function get(name) return redis.call('HGET', state, name) end
if (tonumber(get('format')) or 1) > 1 then
    return redis.error_reply('ERR a later version of otpy has made this ledger')
end
local count = redis.call('HLEN', rows)
local is_whole = tonumber(get('rows')) == count and redis.call('ZCARD', order) == count
    and tonumber(get('gone')) == redis.call('ZCARD', gone)
if not is_whole then
    redis.call('HSET', state, 'format', 1, 'number', count, 'floor', 0, 'rows', count, 'gone', 0)
    redis.call('DEL', order, gone)
    for number, key in ipairs(redis.call('HKEYS', rows)) do
        redis.call('ZADD', order, number, key)
    end
end
if not is_whole or get('server') ~= server then
    redis.call('HSET', state, 'server', server, 'epoch', fresh, 'holder', '', 'until', 0)
end
local epoch, latest = get('epoch'), tonumber(get('number'))
local is_anew = epoch ~= known or after > latest or tonumber(get('floor')) > math.max(after, since)
if is_anew then after, since = 0, latest end
local keys = redis.call('ZRANGEBYSCORE', order, after + 1, '+inf', 'LIMIT', 0, most)
local last = #keys < most and latest or tonumber(redis.call('ZSCORE', order, keys[#keys]))
local deleted = redis.call('ZRANGEBYSCORE', gone, math.max(after, since) + 1, last)
local values = #keys > 0 and redis.call('HMGET', rows, unpack(keys)) or {}
local outcome = last < latest and 'behind' or 'ready'
if outcome == 'ready' and who ~= '' then
    local holder = get('holder')
    if holder == '' or tonumber(get('until')) <= now or holder:match('^%w+') == who:match('^%w+')
    then
        redis.call('HSET', state, 'holder', who, 'until', string.format('%.0f', now + lasts))
    else
        outcome = 'locked'
    end
end
local function list(items) return '[' .. table.concat(items, ',') .. ']' end
return {outcome, now, epoch, is_anew and 1 or 0, last, since, list({list(deleted), list(keys),
    list(values)})}
"""
# Stores rows and frees the lock. Returns the latest number, or -1 if the lock is lost.
COMMIT: Final = """
local rows, order, gone, state = unpack(KEYS)
local found = redis.call('HMGET', state, 'holder', 'number', 'rows', 'gone')
if found[1] ~= ARGV[1] or tonumber(found[3]) ~= redis.call('HLEN', rows)
    or tonumber(found[4]) ~= redis.call('ZCARD', gone) then return -1 end
redis.call('HSET', state, 'holder', '')
local number = tonumber(found[2])
for at = 3, #ARGV, 2 do
    local key, row = ARGV[at], ARGV[at + 1]
    number = number + 1
    if row == '' then redis.call('HDEL', rows, key) else redis.call('HSET', rows, key, row) end
    redis.call('ZREM', row == '' and order or gone, key)
    redis.call('ZADD', row == '' and gone or order, number, key)
end
local surplus = redis.call('ZCARD', gone) - ARGV[2]
if surplus > 0 then
    local floor = redis.call('ZRANGE', gone, surplus - 1, surplus - 1, 'WITHSCORES')[2]
    redis.call('HSET', state, 'floor', floor)
    redis.call('ZREMRANGEBYRANK', gone, 0, surplus - 1)
end
redis.call('HSET', state, 'number', number, 'rows', redis.call('HLEN', rows),
    'gone', redis.call('ZCARD', gone))
return number
"""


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
        with self.transaction() as made:
            check_format(stored_format(made))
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
            raise no_tables_of_jobs("Redis")
        # With a new name, a late commit of the transaction before cannot pass for one of this.
        who = f"{self._name} {secrets.token_hex(8)}"
        with self._in_copy(who) as copy:
            try:
                yield SqliteTransaction(copy)
                changes = changed_rows(copy)
            except Exception:
                with suppress(StoreError):  # the lock ends by itself
                    self._commit(who, {})
                raise
            self._commit(who, changes)
            copy.execute("COMMIT")

    @contextmanager
    def reading(self) -> Generator[SqliteTransaction, None, None]:
        with self._in_copy("") as copy:
            yield SqliteTransaction(copy)

    @contextmanager
    def _in_copy(self, who: str) -> Generator[sqlite3.Connection, None, None]:
        """Begin a transaction in the copy, which is up to date. Only a commit keeps its changes."""
        copy = self._copy = self._copy or new_copy()
        try:
            self._catch_up(copy, who)
            copy.execute("BEGIN")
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
            arguments = who, *server, *known, span(LOCK_TIME), PAGE_ROWS
            outcome, now, epoch, is_anew, number, since, page = self._primary.ask(
                connection, until, "EVAL", BEGIN, len(KEYS), *KEYS, *arguments
            )
            self._ahead = now / span(1.0) - time.monotonic()
            if is_anew:
                self._epoch = ""
                remove_rows(copy)
            write_rows(copy, _changes(page))
            self._epoch, self._number, self._since = epoch, number, since
            if outcome == "ready":
                return
            if outcome == "locked":
                locked_since = locked_since or time.monotonic()
                if time.monotonic() > locked_since + LOCK_TIME + self.request_timeout:
                    where = self._primary.where
                    raise StoreError(f"{where}: other nodes keep the ledger locked")
                time.sleep(LOCK_PAUSE)

    def _commit(self, who: str, changes: Changes) -> None:
        texts = [
            text
            for key, row in changes.items()
            for text in (_json(key), "" if row is None else _json(row))
        ]
        number = self._ask("EVAL", COMMIT, len(KEYS), *KEYS, who, KEPT_DELETIONS, *texts)
        if number < 0:
            raise StoreError(
                f"{self._primary.where}: the transaction has lost its lock, because it took "
                f"more than {LOCK_TIME:g} s or the server has lost data"
            )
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


def _json(values: tuple[Any, ...]) -> str:
    return json.dumps(values, separators=(",", ":"))


def _changes(page: str) -> Changes:
    """Return the rows of a page, with None for those that were deleted."""
    deleted, keys, rows = json.loads(page)
    changes: Changes = {tuple(key): None for key in deleted}
    return changes | {tuple(key): tuple(row) for key, row in zip(keys, rows, strict=True)}
