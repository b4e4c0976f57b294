"""The SQL for the table of keys: what all databases share, and that of PostgreSQL and MySQL."""

import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from otpy._stores import mysql, postgres
from otpy._stores.api_roles import API_ROLES, owners_script, revoking, warn_if_exposed
from otpy._stores.dialer import has_ended
from otpy._stores.tables import report_vanished
from otpy.terms.errors import StoreError, StoreRefused

if TYPE_CHECKING:
    from otpy._stores.mysql_connection import Connection

FORMAT = 1  # the format of each row; the default of that column is the format of the table
TIMEOUT = 5.0  # seconds for a request; a server gives up a second earlier
CREATED = "created by otpy at"  # the table's comment, before the time in nanoseconds
TABLE = """CREATE TABLE otpy_keys (
    horde TEXT NOT NULL, class_name TEXT NOT NULL, key_text TEXT NOT NULL,
    state {bytes} NOT NULL, tag {hex} NOT NULL, saved_at {time} NOT NULL,
    alarm {time}, failures INTEGER NOT NULL, format INTEGER NOT NULL DEFAULT 1,
    identity {bytes} NOT NULL, horde_id {hex} NOT NULL, id {hex} NOT NULL PRIMARY KEY{end}"""
INDEX = """);
CREATE INDEX otpy_keys_alarm ON otpy_keys (horde_id, alarm, id) WHERE alarm IS NOT NULL"""
# In these statements, ":name" stands for a field of ``Change``.
INSERT = """INSERT INTO otpy_keys (horde, class_name, key_text, state, tag, saved_at, alarm,
failures, format, identity, horde_id, id) SELECT :horde, :class_name, :key_text, :state, :tag,
CURRENT_TIMESTAMP, :alarm, :failures, 1, :identity, :horde_id, :id"""
SET = """SET class_name = :class_name, state = :state, tag = :tag,
saved_at = CURRENT_TIMESTAMP, alarm = :alarm, failures = :failures, horde_id = :horde_id"""
UPDATE = f"UPDATE otpy_keys {SET}"
MATCHES = f"WHERE otpy_keys.id = :id AND otpy_keys.tag = :expected AND format = {FORMAT}"
Rows = list[tuple[Any, ...]]


class RowRefused(StoreRefused):
    """One row cannot be read or written."""


class Contended(StoreError):
    """A transaction was rolled back because another one has one of its rows."""


class Change(NamedTuple):
    """The values of one write. Without a ``tag`` it deletes the row."""

    id: str
    expected: str | None
    state: bytes
    tag: str | None
    alarm: str | None
    failures: int
    identity: bytes
    horde: str
    class_name: str
    key_text: str
    horde_id: str

    def statement(self) -> str:
        change = "DELETE FROM otpy_keys" if self.tag is None else UPDATE
        return INSERT if self.expected is None else f"{change} {MATCHES}"


class Dialect(ABC):
    """A connection to one kind of database. Its methods raise ``StoreError``."""

    schema: str
    columns: str  # the query for the names and defaults of the table's columns
    comment: str  # the query for a text that contains the table's comment
    alarm = "alarm"  # the expression for the alarm as text, in ISO 8601
    saved_at = "saved_at"  # the same for the time of the last save
    after_cursor = "(alarm, id) > (:alarm, :id)"
    by_alarm = ""  # the hint to read a range of the index of alarms
    by_tag = ""  # the hint to read the tag of a row without its state
    zone = ""  # the suffix of a time in UTC
    path = ""  # the path of SQLite's file
    has_unicode = True

    @abstractmethod
    def ask(self, sql: str, **values: Any) -> Rows:
        """Run statements, and return the rows of the last one."""

    @abstractmethod
    def write(self, changes: list[Change]) -> list[str]:
        """Commit the changes whose rows are as expected and not locked; return their ids."""

    @abstractmethod
    def close(self) -> None: ...

    @abstractmethod
    def commented(self, comment: str) -> str:
        """Return the statements that create the table with a comment."""

    def risks(self) -> list[str]:
        """Return the settings with which the database may lose or refuse a save, with remedies."""
        return []

    def advice(self) -> str:
        """Return what to do if the table cannot be created."""
        return f"Its owner can run:\n{self.schema}"

    def creation(self) -> str | None:
        """Return what tells this table from an earlier one, or None if it has no such comment."""
        found = re.search(rf"{CREATED} \d+", str(self.ask(self.comment)))
        return None if found is None else found[0]

    def check(self, may_create: bool) -> None:
        """Make sure that the table exists and has the known format."""
        if not (found := self.ask(self.columns)):
            if not may_create:
                report_vanished("otpy_keys")
                raise StoreRefused(
                    "it has vanished; restore it before any node restarts. A restart creates an "
                    "empty one, so all keys lose their states, alarms and tasks"
                )
            try:
                self.ask(self.commented(f"{CREATED} {time.time_ns()}"))
            except StoreError as error:
                if not self.ask(self.columns):  # otherwise another node was faster
                    raise type(error)(f"{error}. {self.advice()}") from None
        defaults: dict[str, str | None] = dict(found or self.ask(self.columns))
        if (version := defaults.get("format")) and version != str(FORMAT):
            raise StoreRefused(f"it has the format {version}, but this otpy knows only {FORMAT}")
        if not (version and {*Change._fields} - {"expected"} <= {*defaults}):
            raise StoreRefused(f"otpy has not made it; its columns are {', '.join(defaults)}")


def listed(ids: Iterable[str]) -> str:
    """Return the condition for the rows with these ids, which are digests and need no escapes."""
    return "id IN ('" + "', '".join(ids) + "')"


def _for_driver(sql: str) -> Any:
    return re.sub(r":([a-z_]\w*)", r"%(\1)s", sql)


class Postgres(Dialect):
    """Each request is one message and leaves no state in the session, as a pooler needs it."""

    schema = TABLE.format(bytes="BYTEA", hex='TEXT COLLATE "C"', time="TIMESTAMPTZ", end=INDEX)
    columns = """SELECT attname, pg_get_expr(adbin, adrelid) FROM pg_attribute
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = to_regclass('otpy_keys') AND attnum > 0"""
    comment = "SELECT obj_description(to_regclass('otpy_keys'), 'pg_class')"
    alarm = "to_json(alarm) #>> '{}'"
    saved_at = "to_json(saved_at) #>> '{}'"
    zone = "+00"
    # With outdated statistics, the planner would read the whole table for each batch, or collect
    # and sort all due alarms for each page of them.
    BEGIN = """SET LOCAL timezone = 'UTC'; SET LOCAL statement_timeout = '4s';
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;"""
    # The short timeout begins after the wait for the table, so it concerns only single rows.
    WRITE = f"""LOCK otpy_keys IN ROW EXCLUSIVE MODE; SET LOCAL lock_timeout = '100ms';
    WITH given ({", ".join(Change._fields)}) AS (
        SELECT j->>0, j->>1, decode(j->>2, 'base64'), j->>3, CAST(j->>4 AS timestamptz),
        CAST(j->>5 AS int), decode(j->>6, 'base64'), j->>7, j->>8, j->>9, j->>10
        FROM jsonb_array_elements(%(changes)s) j),
    held AS (SELECT c.* FROM given c,
        LATERAL (SELECT FROM otpy_keys {MATCHES} FOR UPDATE SKIP LOCKED) k),
    updated AS ({UPDATE} FROM held c {MATCHES} AND :tag IS NOT NULL RETURNING :id),
    deleted AS (DELETE FROM otpy_keys USING held c {MATCHES} AND :tag IS NULL RETURNING :id),
    inserted AS ({INSERT} FROM given c
        WHERE :expected IS NULL AND (SELECT 1 FROM otpy_keys WHERE id = :id) IS NULL
        ON CONFLICT (id) DO NOTHING RETURNING id)
    TABLE updated UNION ALL TABLE deleted UNION ALL TABLE inserted""".replace(":", "c.")
    # Planning that statement takes longer than the whole of a plain one. A plain one cannot skip a
    # locked row, so it soon gives up, and leaves the change to that statement.
    BEGIN_ONE = """SET LOCAL lock_timeout = '5ms';
    SET LOCAL statement_timeout = '4s'; SET LOCAL enable_seqscan = off;"""
    IF_NEW = "WHERE NOT EXISTS (SELECT FROM otpy_keys WHERE id = :id) ON CONFLICT (id) DO NOTHING"
    CONTENDED = ("55P03", "40P01")  # the SQLSTATEs of a lock's timeout and of a deadlock
    # The classes of SQLSTATE that no single row causes. A trigger may raise any other.
    GENERAL = ("08", "0A", "25", "28", "3D", "3F", "40", "42", "53", "55", "57", "58", "XX")
    SWITCHED_OFF = """SELECT name FROM pg_settings
    WHERE name IN ('fsync', 'synchronous_commit') AND setting = 'off'"""
    PERSISTENCE = "SELECT relpersistence FROM pg_class WHERE oid = to_regclass('otpy_keys')"

    def __init__(self, url: object) -> None:
        self._database = postgres.database_of(url)

    def commented(self, comment: str) -> str:
        create = f"{self.schema}; COMMENT ON TABLE otpy_keys IS '{comment}'"
        # A server without these roles need not allow PL/pgSQL.
        return f"{create}; {revoking('otpy_keys')}" if self.ask(API_ROLES) else create

    def advice(self) -> str:
        return (
            "This role needs the table, and a grant of SELECT, INSERT, UPDATE, DELETE on it. "
            f"Its owner can run:\n{owners_script(self.schema, 'otpy_keys')}"
        )

    def check(self, may_create: bool) -> None:
        super().check(may_create)
        self.has_unicode = self.ask("SHOW server_encoding") == [("UTF8",)]
        warn_if_exposed(self.ask, "otpy_keys")

    def risks(self) -> list[str]:
        risks = [
            f"with {name} = off a crash may undo commits; set it to on"
            for (name,) in self.ask(self.SWITCHED_OFF)
        ]
        if self.ask(self.PERSISTENCE) == [("u",)]:
            risks.append("a crash empties an unlogged table; run ALTER TABLE otpy_keys SET LOGGED")
        return risks

    def ask(self, sql: str, **values: Any) -> Rows:
        return self._ask(self.BEGIN + sql, values)

    def _ask(self, sql: str, values: dict[str, Any], is_write: bool = False) -> Rows:
        if (kept := self._database.connection) is not None and has_ended(kept.guard):
            self.close()
        # A write that was repeated after its commit would seem to have lost against another one.
        results = self._database.ask(
            _for_driver(sql), values, TIMEOUT, once=True, is_write=is_write
        )
        return results[-1] if results else []

    def write(self, changes: list[Change]) -> list[str]:
        if len(changes) == 1:
            (one,) = changes
            if_new = self.IF_NEW if one.expected is None else ""
            sql = f"{self.BEGIN_ONE} {one.statement()} {if_new} RETURNING id"
            with suppress(Contended):
                return self._write(sql, one._asdict())
        values = {"changes": msgspec.json.encode(changes).decode()}
        return self._write(self.BEGIN + self.WRITE, values)

    def _write(self, sql: str, values: dict[str, Any]) -> list[str]:
        try:
            rows = self._ask(sql, values, is_write=True)
        except StoreError as error:
            code = getattr(error.__cause__, "sqlstate", None)
            if code in self.CONTENDED:
                raise Contended from error
            if code and not code.startswith(self.GENERAL):  # further lines would show the state
                raise RowRefused(str(error).partition("\n")[0]) from None
            raise
        return [id_ for (id_,) in rows]

    def close(self) -> None:
        self._database.close()


class MySQL(Dialect):
    """A batch takes two round trips: one locks the rows, and one changes them and commits.

    So does a new row, because no single statement can skip a row that another one is inserting.
    """

    END = ",\n    INDEX otpy_keys_alarm (horde_id, alarm, id)) ENGINE InnoDB COLLATE utf8mb4_bin"
    HEX = "VARCHAR(72) COLLATE ascii_bin"
    schema = TABLE.format(bytes="LONGBLOB", hex=HEX, time="DATETIME(6)", end=END)
    columns = """SELECT column_name, CAST(column_default AS CHAR) FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'otpy_keys'"""
    comment = """SELECT table_comment FROM information_schema.tables
    WHERE table_schema = DATABASE() AND table_name = 'otpy_keys'"""
    alarm = "CAST(alarm AS CHAR)"
    saved_at = "CAST(saved_at AS CHAR)"
    after_cursor = "(alarm > :alarm OR alarm = :alarm AND id > :id)"  # only this uses the index
    by_alarm = "FORCE INDEX (otpy_keys_alarm)"
    BEGIN = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED;"  # this level locks no gaps
    # The first query also finds the rows that others are inserting. ``wait_timeout`` ends the
    # transaction of a frozen node.
    LOCK = """SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; {0};
    SET wait_timeout = 5, innodb_lock_wait_timeout = 1, time_zone = '+0:00';
    START TRANSACTION; {0}; {0} FOR UPDATE SKIP LOCKED"""
    BEGIN_ONE = f"{BEGIN} SET innodb_lock_wait_timeout = 1, time_zone = '+0:00';"
    # One row, unless it is locked. An administrator could write even to a former primary.
    FREE_ROW = """(SELECT id AS free_id FROM otpy_keys WHERE id = :id LIMIT 1
    FOR UPDATE SKIP LOCKED) AS free STRAIGHT_JOIN otpy_keys FORCE INDEX (PRIMARY) ON id = free_id"""
    IS_EXPECTED = f"tag = :expected AND format = {FORMAT} AND CONCAT(@@read_only) IN ('0', 'OFF')"
    UPDATE_ONE = f"{BEGIN_ONE} UPDATE {FREE_ROW} {SET} WHERE {IS_EXPECTED}"
    DELETE_ONE = f"{BEGIN_ONE} DELETE otpy_keys FROM {FREE_ROW} WHERE {IS_EXPECTED}"
    GENERAL = ("08", "25", "42", "70", "HY")  # the classes of SQLSTATE that no single row causes
    # The numbers of errors.
    DUPLICATE = 1062
    CONTENDED = (1205, 1213)
    REFUSED = (1366, 1644, 3819)
    PACKET = 16 * 2**20  # bytes that the largest batch needs
    PACKET_MARGIN = 16  # bytes of a packet beside the statements

    def __init__(self, url: object) -> None:
        self._primary = mysql.primary_of(url)
        self._packet = self.PACKET  # the server's ``max_allowed_packet``

    def check(self, may_create: bool) -> None:
        super().check(may_create)
        self._packet = self.ask("SELECT @@max_allowed_packet")[0][0]

    def risks(self) -> list[str]:
        risks = self._primary.risks(time.monotonic() + TIMEOUT)
        if self._packet < self.PACKET:
            risks.append(self._small_packet())
        return risks

    def _small_packet(self) -> str:
        return (
            f"with max_allowed_packet = {self._packet} a state may be too large to save from half "
            "that size on; set it to 16M or more"
        )

    def _check_size(self, message: str) -> None:
        """Roll back a write for which the server would drop the connection, again and again."""
        if self._packet >= self.PACKET:
            return
        if len(message.encode(errors="surrogateescape")) + self.PACKET_MARGIN <= self._packet:
            return
        undo = "ROLLBACK; SET wait_timeout = DEFAULT"
        if self.ask(f"{undo}; SELECT @@global.max_allowed_packet")[0][0] > self._packet:
            raise StoreError("max_allowed_packet has grown, which needs a new connection")
        raise RowRefused(self._small_packet())

    def commented(self, comment: str) -> str:
        return f"{self.schema} COMMENT '{comment}'"

    def ask(self, sql: str, **values: Any) -> Rows:
        until = time.monotonic() + TIMEOUT
        return self._primary.ask(_for_driver(self.BEGIN + sql), values, until)[-1].rows

    def write(self, changes: list[Change]) -> list[str]:
        until = time.monotonic() + TIMEOUT
        if len(changes) == 1 and changes[0].expected is not None:
            return self._write_one(changes[0], until)
        ids = listed(one.id for one in changes)
        lock = self.LOCK.format(f"SELECT id FROM otpy_keys FORCE INDEX (PRIMARY) WHERE {ids}")
        results = self._primary.ask(self.BEGIN + lock, {}, until)
        present = {row for one in results for row in one.rows}
        held = set(results[-1].rows)
        free = [
            c
            for c in changes
            if ((c.id,) not in present if c.expected is None else (c.id,) in held)
        ]
        connection = self._primary.dialer.connection  # a new one would not be in the transaction
        assert connection is not None
        statements = [connection.bound(_for_driver(one.statement()), one._asdict()) for one in free]
        message = ";".join([*statements, "COMMIT; SET wait_timeout = DEFAULT"])
        counts = self._commit(connection, message, until)
        return [one.id for one, count in zip(free, counts, strict=False) if count]

    def _write_one(self, change: Change, until: float) -> list[str]:
        connection = self._primary.dialer.connected(until)
        sql = self.DELETE_ONE if change.tag is None else self.UPDATE_ONE
        message = connection.bound(_for_driver(sql), change._asdict())
        return [change.id] if self._commit(connection, message, until)[-1] else []

    def _commit(self, connection: "Connection", message: str, until: float) -> list[int]:
        """Send the statements that change rows; return how many each one has matched."""
        from pymysql import Error

        self._check_size(message)
        try:
            return [result.count for result in connection.ask(message, until)]
        except Error as error:
            code = error.args[0]
            failure = self._primary.error(error)
            state = getattr(error, "sqlstate", None) or "HY"
            if state.startswith(self.GENERAL) and code not in self.CONTENDED + self.REFUSED:
                raise failure from None
            self.ask("ROLLBACK; SET wait_timeout = DEFAULT")
            is_race = code in self.CONTENDED or (code == self.DUPLICATE and "PRIMARY" in str(error))
            raise (Contended if is_race else RowRefused)(str(failure)) from None

    def close(self) -> None:
        self._primary.dialer.close()
