"""Elections that MySQL or MariaDB decides: ``MySQL("warmer", "mysql://user@host/db")``.

Each election is a row of the table ``otpy_elections``, which says who holds it and until when.
These rules make it safe:

- Only the server's clock judges whether a term is over. Times are microseconds since the epoch.
- Each statement is a transaction, so a client that falls silent holds no lock on a row.
- A token is greater than the one in the row, than any that the candidate has seen, and at least
  the server's time. So tokens grow when the data is lost, too.
- If a candidate misses a row that it has seen, nobody is elected for one ttl, unless it is of the
  kind that a release deletes.
- A statement sees the time at which it began, and a later renewal may overtake it while it waits
  for a lock. So taking or renewing a term only ever moves its end forward. After the clock was set
  back, another statement moves the end back, unless the row has changed since it was read.

In each ttl, a leader renews its row 5 times, and a follower reads it once. A node makes these
requests for many elections in one statement (``_shared``). MySQL has no notifications, so the node
also polls for terms that have ended.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Final

from otpy._stores.address import Url, plain_url, url_key
from otpy._stores.creation import ensure_table
from otpy._stores.databases import refuse_sqlite
from otpy._stores.mysql import LOCKED, NO_RIGHT, NO_TABLE, NOW
from otpy._stores.mysql_driver import code_of, primary_of
from otpy._stores.tables import report_vanished
from otpy._system import clocks
from otpy.election._answers import Acquired, Holder, Row, Taken
from otpy.election._lock import WithLock
from otpy.election._lock_sessions import MySQLLockSession
from otpy.election._machine import DEADLINES_PER_TTL
from otpy.election._shared.jobs import MAX_BATCH, Job, Locked, Run
from otpy.election._shared.listener import POLLER, Listener, SharedWatch
from otpy.election._shared.stores import TableStore, check_format, warn_of_risks
from otpy.election.store import TTL, Now, ServerElection
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.values import Seconds

if TYPE_CHECKING:
    from otpy._stores.mysql_connection import Primary, Result

MICROSECONDS = 1_000_000

SCHEMA: Final = """CREATE TABLE IF NOT EXISTS otpy_elections (
    name VARBINARY(1000) PRIMARY KEY,
    candidate VARBINARY(1000) NOT NULL,
    token BIGINT NOT NULL,
    `until` BIGINT NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC COMMENT = 'otpy elections 1'"""
RIGHTS: Final = "GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_elections TO ..."
ADVICE = f"Its owner must run:\n{SCHEMA};\n{RIGHTS};"
INSPECT: Final = """SELECT table_comment FROM information_schema.tables
WHERE table_schema = DATABASE() AND table_name = 'otpy_elections'"""
READ_ALL: Final = f"""SELECT name, candidate, token, `until` - {NOW}, `until` FROM otpy_elections
WHERE name IN %(names)s"""
READ: Final = f"{READ_ALL} AND `until` > {NOW}"
ENDED: Final = (
    f"SELECT name, token FROM otpy_elections WHERE name IN %(names)s AND `until` <= {NOW}"
)
WRITE: Final = """INSERT INTO otpy_elections VALUES {rows} ON DUPLICATE KEY UPDATE
candidate = VALUES(candidate), token = VALUES(token), `until` = VALUES(`until`)"""
# MySQL waits at least a second for a lock, which is too long for a shared connection. So a write
# begins with this statement, which fails at once. Servers that lack a clause skip its comment.
UNLESS_LOCKED: Final = """SELECT 1 FROM otpy_elections WHERE name = %(name)s
FOR UPDATE /*!80001 NOWAIT */ /*M!100300 NOWAIT */"""
# The end moves by at least a microsecond, so that ``SHORTEN`` notices every renewal.
NEXT_END: Final = f"GREATEST(`until` + 1, {NOW} + %(ttl)s)"
TAKE: Final = f"""{UNLESS_LOCKED};
INSERT INTO otpy_elections VALUES (%(name)s, '', 0, IF(%(is_lost)s, {NOW} + %(ttl)s, 0))
ON DUPLICATE KEY UPDATE name = name;
UPDATE otpy_elections SET
    candidate = %(candidate)s,
    token = GREATEST(token + 1, %(token)s + 1, {NOW}),
    `until` = {NEXT_END}
WHERE name = %(name)s AND (`until` <= {NOW} OR candidate = %(candidate)s);
{READ}"""
# The hints keep the server from scanning the table, in which it would lock the rows of others.
# Without the limit, MySQL would merge the subquery into the update, and wait for locked rows.
RENEW: Final = f"""SELECT {NOW};
/*M! SET STATEMENT max_statement_time = %(seconds)s FOR */ UPDATE (
    SELECT name FROM otpy_elections FORCE INDEX (PRIMARY)
    WHERE name IN %(names)s AND (name, token) IN %(terms)s LIMIT {MAX_BATCH}
    FOR UPDATE /*!80001 SKIP LOCKED */ /*M!100600 SKIP LOCKED */
) AS unlocked STRAIGHT_JOIN otpy_elections FORCE INDEX (PRIMARY) USING (name)
SET `until` = {NEXT_END} WHERE `until` > {NOW};
{READ}"""
SHORTEN: Final = f"""{UNLESS_LOCKED};
UPDATE otpy_elections SET `until` = {NOW} + %(ttl)s
WHERE name = %(name)s AND token = %(token)s AND `until` = %(seen_end)s"""
RELEASE: Final = f"""{UNLESS_LOCKED};
UPDATE otpy_elections SET `until` = 0 WHERE name = %(name)s AND token = %(token)s"""
DELETE: Final = f"""{UNLESS_LOCKED};
DELETE FROM otpy_elections WHERE name = %(name)s AND token = %(token)s"""
ABANDONED: Final = f"""SELECT name, token FROM otpy_elections
WHERE LEFT(name, LENGTH(%(prefix)s)) = %(prefix)s AND `until` < {NOW} - %(age)s"""


@dataclass(frozen=True, repr=False)
class MySQL(ServerElection, WithLock):
    """An election in MySQL or MariaDB: ``MySQL("warmer", "mysql://user:password@host/db")``.

    ``url`` is written as for SQLAlchemy, Celery or dj-database-url. Of several hosts, separated by
    commas, the first one that takes writes is used. ``url`` may also be SQLAlchemy's URL object, or
    a function that returns the URL for each connection.

    The URL's options are ``unix_socket``, ``ssl_mode``, ``ssl_ca``, ``ssl_capath``, ``ssl_cert``,
    ``ssl_key``, ``ssl_cipher`` and ``tls_version``. Without any, TLS is used if the server has it,
    and the certificate is not verified. PyMySQL's flags, such as ``ssl_verify_identity``, work too,
    and if they disagree with ``ssl_mode``, the stricter one applies. Any other option for TLS is
    refused.

    This needs PyMySQL: ``pip install 'otpy-actors[mysql]'``.

    After a restore or a failover to an asynchronous replica, two processes may lead for up to a
    ``ttl``. Fencing tokens follow the database's clock, so they keep growing after a loss of data,
    unless that clock is set back.
    """

    _otpy_names_server = True
    _otpy_needs_thread: ClassVar[bool | None] = False

    url: Url = field(repr=False)  # it may have a password
    ttl: Seconds = TTL

    def __post_init__(self) -> None:
        super().__post_init__()
        vars(self).update(url=plain_url(self.url))
        refuse_sqlite("MySQL", self.url)
        primary_of(self.url)

    def store(self, candidate: str, now: Now) -> "MySQLStore":
        return MySQLStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> SharedWatch:
        return SharedWatch(MySQLStore(self, candidate, now), MySQLStore(self, POLLER, now).listen)

    @property
    def _otpy_address(self) -> Hashable:
        return url_key(self.url)

    def _lock_session(self) -> MySQLLockSession:
        return MySQLLockSession(self.url, self.name)


@dataclass(frozen=True, slots=True)
class TooLong:
    """A row's term lasts longer than its ttl, because the server's clock was set back."""

    end: int


class MySQLStore(TableStore["Primary"]):
    def __init__(self, election: MySQL, candidate: str, now: Now) -> None:
        super().__init__(election, primary_of, election.url, candidate, now)
        self._microseconds = round(self.ttl * MICROSECONDS)
        self._is_checked = False

    def release(self, session: int, timeout: float) -> None:
        statements = DELETE if self.deletes_row else RELEASE
        self._give_back(statements, self.name, session, clocks.monotonic() + timeout)

    def purge(self, prefix: str, seconds: int, timeout: float) -> None:
        # One statement for all rows would lock the rows of running terms between them.
        until = clocks.monotonic() + timeout
        (found,) = self.ask(ABANDONED, until, prefix=prefix, age=seconds * MICROSECONDS)
        for name, token in found.rows:
            self._give_back(DELETE, name.decode(), token, until)

    def holder(self, timeout: float) -> Holder | None:
        row = self.own_row(clocks.monotonic() + timeout)
        return Holder(row.candidate, row.token) if row and row.candidate else None

    def write(self, rows: Mapping[str, Row], timeout: float) -> None:
        self.client.ask(partial(self._write_all, rows), clocks.monotonic() + timeout)

    def listen(self, listener: Listener) -> None:
        """Poll for all of the listener's elections."""
        while True:
            listener.poll(self._ended_terms)

    def ask(self, statements: str, until: float, **values: Any) -> "list[Result]":
        return self.client.ask(partial(self._run, statements=statements, **values), until)

    def _give_back(self, statements: str, name: str, token: int, until: float) -> None:
        run = partial(self._run_unless_missing, statements=statements, name=name, token=token)
        try:
            self.client.ask(run, until)
        except StoreError as error:
            if code_of(error) in NO_RIGHT:
                raise StoreRefused(f"{error}. {ADVICE}") from None
            raise

    def _take(self, until: float) -> Acquired[int] | Taken[int]:
        try:
            if not self._is_checked:
                self._check(until)
            sent = self.now()
            is_lost = self.seen > 0 and not self.deletes_row  # if the row turns out to be missing
            *_, taken, found = self.ask(TAKE, until, token=self.seen, is_lost=is_lost)
        except StoreError as error:
            self._is_checked = self._is_checked and code_of(error) != NO_TABLE
            if code_of(error) in NO_RIGHT:
                raise StoreRefused(f"{error}. {ADVICE}") from None
            raise
        row = _rows(found).get(self.name, Row("", 0, 0.0))
        self.seen = max(self.seen, row.token)
        if taken.count and row.candidate == self.candidate:
            return Acquired(sent, row.token, row.token)
        return Taken(row.seconds_left, token=row.token or None)

    def _renewal(self, token: int) -> tuple[Hashable, Run, Any]:
        return ("renew", self.ttl, self.now), self._renew_all, (self.name, token)

    def _renew(self, token: int, until: float) -> float | None:
        answer: float | TooLong | None = self.client.ask_together(
            *self._renewal(token), until, is_renewal=True
        )
        if not isinstance(answer, TooLong):
            return answer
        sent = self.now()
        shortened = self.ask(SHORTEN, until, token=token, seen_end=answer.end)[-1]
        return sent if shortened.count else None

    def _ended_terms(self, names: list[str]) -> dict[str, int]:
        run = partial(self._run_unless_missing, statements=ENDED, names=names)
        results = self.client.ask(run, clocks.monotonic() + self.ttl / DEADLINES_PER_TTL)
        return {name.decode(): token for result in results for name, token in result.rows}

    def _check(self, until: float) -> None:
        ensure_table(partial(self._exists, until), partial(self.ask, SCHEMA, until), ADVICE)
        self.client.ask(_check_settings, until)
        self._is_checked = True

    def _exists(self, until: float) -> bool:
        (found,) = self.ask(INSPECT, until)
        check_format(found.rows[0][0] if found.rows else "")
        return bool(found.rows)

    # These methods run in the worker that has the connection.

    def _run(self, primary: "Primary", job: Job, statements: str, **more: Any) -> "list[Result]":
        values = {
            "name": self.name,
            "names": [self.name],
            "candidate": self.candidate,
            "ttl": self._microseconds,
        }
        try:
            return primary.ask(statements, values | more, job.until)
        except StoreError as error:
            if code_of(error) in LOCKED:
                raise Locked(*error.args) from error.__cause__
            if code_of(error) == NO_TABLE and self.seen:  # a token has come from the table
                report_vanished("otpy_elections")
            raise

    def _run_unless_missing(
        self, primary: "Primary", job: Job, statements: str, **more: Any
    ) -> "list[Result]":
        try:
            return self._run(primary, job, statements, **more)
        except StoreError as error:
            if code_of(error) != NO_TABLE:
                raise
            return []

    def _select(self, primary: "Primary", job: Job, names: list[str], /) -> dict[str, Row]:
        results = self._run_unless_missing(primary, job, READ_ALL, names=names)
        return _rows(results[0]) if results else {}

    def _write_all(self, rows: Mapping[str, Row], primary: "Primary", job: Job) -> None:
        bound = primary.connected(job.until).bound
        literals = [
            bound(f"(%s, %s, %s, {NOW} + %s)", [name, candidate, token, round(left * MICROSECONDS)])
            for name, (candidate, token, left) in sorted(rows.items())  # the order of their locks
        ]
        self._run(primary, job, WRITE.format(rows=", ".join(literals).replace("%", "%%")))

    def _renew_all(self, primary: "Primary", job: Job) -> list[float | TooLong | None]:
        sent, terms = self.now(), job.values
        names, seconds = [name for name, _ in terms], round(max(0.001, job.statement_time), 3)
        results = self._run_unless_missing(
            primary, job, RENEW, names=names, terms=terms, seconds=seconds
        )
        if not results:
            return [None] * len(terms)
        began, ttl = results[0].rows[0][0], self._microseconds
        answers: dict[tuple[str, int], float | TooLong] = {}
        for name, _, token, left, end in results[-1].rows:
            if end >= began + ttl:
                answers[name.decode(), token] = TooLong(end) if left > ttl else sent
        return [answers.get(term) for term in terms]


def _check_settings(primary: "Primary", job: Job) -> None:
    warn_of_risks(primary.risks(job.until), primary.where)


def _rows(result: "Result") -> dict[str, Row]:
    return {
        name.decode(): Row(candidate.decode(errors="replace"), token, left / MICROSECONDS)
        for name, candidate, token, left, _ in result.rows
    }
