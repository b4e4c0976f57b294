"""Elections that PostgreSQL decides: ``Postgres("warmer", "postgresql://user@host/db")``.

Each election is a row of the table ``otpy_elections``, which says who holds it and until when.
These rules make it safe:

- Only the server's clock judges whether a row has expired.
- A new token is drawn from a sequence under the row's lock, so tokens grow.
- A token begins with the server's timeline. A standby that takes over may have missed the last
  numbers of the sequence and give them again, but on a new timeline. If the server hides its
  timeline, a token is at least its time in microseconds, as in MySQL.
- Take-overs and renewals are on the server's disk before they are answered, whatever
  ``synchronous_commit`` is. Otherwise a crash could undo one, and two processes would lead.
  A release does not wait for the disk, because a row whose release was undone still expires.
- Before a term begins, its candidate ends the fenced transactions of earlier ones (``_fence``).

The table's comment names its format. A table without that comment has format 1.

Advisory locks would not do. Through a pooler, or on a primary and a standby, two sessions get the
same one, and a holder that hangs or whose host has vanished keeps it.

In each ttl, a leader renews its row 5 times, and a follower reads it once. A node makes these
requests for many elections in one statement (``_shared``).
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Final, LiteralString

from otpy._stores.address import Url, plain_url, url_key
from otpy._stores.api_roles import close_tables, owners_script
from otpy._stores.creation import NAMED, check_not_hidden, create_in_postgres, ensure_table
from otpy._stores.databases import refuse_sqlite
from otpy._stores.postgres import (
    LOCKED,
    NO_RIGHT,
    NO_TABLE,
    is_lasting,
    is_postgres_url,
    quoted,
    sqlstate,
)
from otpy._stores.postgres_driver import database_of
from otpy._stores.tables import report_vanished
from otpy._system import clocks
from otpy.election._answers import Acquired, Blocked, Holder, Row, Taken
from otpy.election._fence import hooks
from otpy.election._fence.mark import Mark, election_lock
from otpy.election._fence.places import find_place, server_at
from otpy.election._fence.sweep import IS_ANY_MARKED, StillOpen, sweep
from otpy.election._lock import WithLock
from otpy.election._lock_sessions import PostgresLockSession
from otpy.election._postgres_notices import listen, warn_of_refused_notices
from otpy.election._shared.client import Client
from otpy.election._shared.jobs import Job, Locked, Run
from otpy.election._shared.listener import SharedWatch
from otpy.election._shared.stores import TableStore, check_format
from otpy.election.store import LONGEST_NAME, TTL, Now, StoreElection, check_ttl
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown
from otpy.terms.values import Seconds

if TYPE_CHECKING:
    from otpy._stores.postgres_connection import Database

Rows = list[list[Any]]

LONGEST_TIMEOUT = 2**31 - 1  # milliseconds that the server accepts

LONGEST_SCHEMA = 63  # bytes; the server cuts a longer name
BLOCKED_INTERVAL = 1.0  # seconds between attempts to lead while an old transaction is still open
_PROTECTED = set[Hashable]()  # the URL and schema of each table that the fence knows

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS otpy_elections (
    name text PRIMARY KEY,
    candidate text NOT NULL,
    token bigint NOT NULL,
    until timestamptz NOT NULL
);
COMMENT ON TABLE otpy_elections IS 'otpy elections 1';
CREATE SEQUENCE IF NOT EXISTS otpy_election_tokens;
"""
RELATIONS: Final = ("otpy_elections", "otpy_election_tokens")
RIGHTS: Final = """
GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_elections TO ...;
GRANT USAGE ON SEQUENCE otpy_election_tokens TO ...;
"""
# A transaction is always within one message, so the server never waits for the client while
# it holds a lock.
BEGIN: Final = """
SET LOCAL synchronous_commit = on;
SET LOCAL statement_timeout = %(statement_timeout)s;
SET LOCAL lock_timeout = %(lock_timeout)s;
"""
# Ends that transaction within a message. Without ``BEGIN``, the server would log a warning.
COMMIT: Final = "BEGIN; COMMIT;"
IN_SCHEMA: Final = "SET LOCAL search_path = %(schema)s;"
INSPECT: Final[Any] = f"""
SELECT obj_description(pg_class.oid, 'pg_class') {NAMED.format("otpy_elections")}
AND place IS NOT NULL ORDER BY place LIMIT 1;
SELECT to_regclass('otpy_election_tokens') IS NOT NULL;
"""
FIND_SCHEMA: Final = "SELECT 1 FROM pg_namespace WHERE nspname = %(schema)s;"
HOLDER: Final = """
SELECT candidate, token, extract(epoch FROM until - clock_timestamp())::float8,
    'otpy_elections'::regclass::oid
FROM otpy_elections WHERE name = %(name)s AND until > clock_timestamp();
"""
READ: Final = """
SELECT name, candidate, token, extract(epoch FROM until - clock_timestamp())::float8
FROM otpy_elections WHERE name = ANY(%(names)s::text[]);
"""
WRITE: Final = """
INSERT INTO otpy_elections
SELECT name, candidate, token, clock_timestamp() + seconds * interval '1 second'
FROM unnest(
    %(names)s::text[], %(candidates)s::text[], %(tokens)s::bigint[], %(seconds)s::float8[]
) AS given (name, candidate, token, seconds)
ON CONFLICT (name) DO UPDATE
SET candidate = excluded.candidate, token = excluded.token, until = excluded.until;
"""
# Selects the database, schema and OID of the elections table. The fence needs these to find the
# election's row from the application's connections.
PLACE: Final = """current_database()::text, (
    SELECT nspname::text FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE pg_class.oid = 'otpy_elections'::regclass
), 'otpy_elections'::regclass::oid"""
TIMELINE: Final = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint"
CLOCK: Final = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint"
# No timeline exceeds a token from the clock, so such a row goes on by the clock on any server.
BY_TIMELINE: Final = f"""({TIMELINE} << 40) + nextval('otpy_election_tokens'),
CASE WHEN token > (1::bigint << 50) THEN {CLOCK} END"""


def _take(least_tokens: LiteralString) -> LiteralString:
    # An upgrade of the server may set the timeline back; the token in the row then goes on.
    # Neither statement waits for a transaction that has locked or updated the row.
    return f"""
INSERT INTO otpy_elections SELECT %(name)s, '', 0, 'epoch'
WHERE NOT EXISTS (SELECT FROM otpy_elections WHERE name = %(name)s) ON CONFLICT DO NOTHING;
UPDATE otpy_elections SET
    candidate = %(candidate)s,
    token = greatest(token + 1, {least_tokens}),
    until = clock_timestamp() + %(ttl)s * interval '1 second'
WHERE name = (
    SELECT name FROM otpy_elections
    WHERE name = %(name)s AND (until <= clock_timestamp() OR candidate = %(candidate)s)
    FOR NO KEY UPDATE SKIP LOCKED
)
RETURNING token, {PLACE};
{HOLDER}"""


TAKE: Final = _take(BY_TIMELINE)
TAKE_WITHOUT_TIMELINE: Final = _take(CLOCK)
# The answer has only the positions of the failures, because it must be short. The server sends it
# before it commits, so a long one would keep the rows locked while a frozen client does not read.
RENEW: Final = """
WITH asked AS (
    SELECT * FROM unnest(%(names)s::text[], %(tokens)s::bigint[])
    WITH ORDINALITY AS given (name, token, place)
), unlocked AS (
    SELECT name, token, place FROM otpy_elections JOIN asked USING (name, token)
    FOR NO KEY UPDATE OF otpy_elections SKIP LOCKED
), renewed AS (
    UPDATE otpy_elections AS held SET until = clock_timestamp() + %(ttl)s * interval '1 second'
    FROM unlocked
    WHERE held.name = unlocked.name AND held.token = unlocked.token AND until > clock_timestamp()
    RETURNING place
)
SELECT array(SELECT place FROM asked EXCEPT SELECT place FROM renewed);
"""
RELEASE: Final = """
SET LOCAL synchronous_commit = off;
UPDATE otpy_elections SET until = 'epoch'
WHERE name = %(name)s AND token = %(token)s AND until > 'epoch'
"""
DELETE: Final = "DELETE FROM otpy_elections WHERE name = %(name)s AND token = %(token)s;"
PURGE: Final = """
DELETE FROM otpy_elections WHERE name IN (
    SELECT name FROM otpy_elections WHERE left(name, length(%(prefix)s)) = %(prefix)s
    AND until < clock_timestamp() - %(age)s * interval '1 second' FOR UPDATE SKIP LOCKED
);
"""
NOTIFY: Final = "RETURNING pg_notify('otpy_elections', json_build_array(name, candidate)::text);"


@dataclass(frozen=True, repr=False, init=False)
class Postgres(StoreElection, WithLock):
    """An election in a PostgreSQL database: ``Postgres("warmer", "postgresql://user@host/db")``.

    Candidates with the same name compete for one row of the table ``otpy_elections``. A leader that
    fails to renew that row for ``ttl`` seconds is replaced. You need psycopg, which comes with
    otpy's extra ``postgres``.

    **Connecting.** ``url`` is a URL as for libpq or SQLAlchemy, or a string like
    ``host=a,b dbname=jobs``. Settings that you leave out come from the ``service``, if you name
    one, and then from the variables ``PGHOST``, ``PGUSER`` and so on. If you name several hosts,
    otpy uses the first that accepts writes. ``url`` and ``direct`` may also be SQLAlchemy's URL
    object, or a function that returns the URL for each connection.

    The URL of an engine with asyncpg works as it is. Its ``ssl=`` counts as ``sslmode=``, and if
    you give a mode in both, the stricter one applies.

    To verify the server's certificate with such a URL, write ``ssl=verify-full``, and name the file
    of your certificate authority in the environment variable ``PGSSLROOTCERT``.

    otpy soon gives up on a host that does not answer, but your own engine may wait for minutes.
    With psycopg, add ``connect_timeout=2`` to the URL to prevent that.

    **Poolers.** If ``url`` leads to a pooler that shares its connections, such as PgBouncer in
    transaction mode, also pass the database's own URL as ``direct``. Otherwise a follower may need
    up to a ``ttl`` to notice that the leader has stopped.

    **The table** is in ``schema``, or else where the role's ``search_path`` finds it.

    All candidates must use the same table, or each table has a leader. So if your candidates
    connect as roles that have their own schemas, give them all the same ``schema``.

    **Lost data.** After a restore, a deleted row or a failover to an asynchronous replica, two
    processes may lead for up to a ``ttl``. Fencing tokens keep growing through a failover. On a
    service that hides PostgreSQL's timeline, such as Aurora, they rely on the servers' clocks for
    that.

    After a restore they may go back, so reset the highest token that you have recorded, if you
    check tokens yourself.
    """

    _otpy_names_server = True
    _otpy_needs_thread: ClassVar[bool | None] = False

    url: Url = field(default="", repr=False)  # it may have a password
    ttl: float = TTL
    direct: Url | None = field(default=None, repr=False)
    if TYPE_CHECKING:
        schema: str | None = None
    else:
        schema = None  # a field of ``PostgresElection`` only

    def __init__(
        self,
        name: str,
        url: Url | None = "",
        ttl: Seconds = TTL,
        direct: Url | None = None,
        *,
        schema: str | None = None,
    ) -> None:
        url, direct = plain_url(url), plain_url(direct)
        vars(self).update(name=name, url="" if url is None else url, ttl=ttl, direct=direct)
        if schema is not None:
            vars(self).update(schema=checked_schema("Postgres", schema))
            if type(self) is Postgres:
                object.__setattr__(self, "__class__", PostgresElection)
        self.__post_init__()

    def __post_init__(self) -> None:
        super().__post_init__()
        if "\0" in self.name or len(self.name.encode(errors="replace")) > LONGEST_NAME:
            expected = f"expected at most {LONGEST_NAME} bytes, none of them 0"
            raise BadArgument(f"Postgres({shown(self.name):.80}): {expected}")
        least = "a shorter one ends by itself on a busy machine"
        check_ttl("Postgres", self.ttl, self.least_ttl, least)
        if is_postgres_url(self.name) and not self.url:
            raise BadArgument(
                "Postgres: the first argument is the election's name, but this is a URL; write "
                'Postgres("name", url)'
            )
        refuse_sqlite("Postgres", self.url)
        for conninfo in (self.url, self.direct):
            if conninfo is not None:
                database_of(conninfo)

    def store(self, candidate: str, now: Now) -> "PostgresStore":
        return PostgresStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> SharedWatch:
        store = PostgresStore(self, candidate, now)
        return SharedWatch(store, partial(listen, self.url, self.direct, self.ttl), self.direct)

    @property
    def _otpy_address(self) -> Hashable:
        return url_key(self.url)

    def _lock_session(self) -> PostgresLockSession:
        url = self.url if self.direct is None else self.direct
        return PostgresLockSession(url, self.schema, self.name)


@dataclass(frozen=True, repr=False, init=False)
class PostgresElection(Postgres):
    """A ``Postgres`` with a schema. It is a subclass, because stored values lack that field."""

    schema: str | None = None


class Table:
    def __init__(self, election: Postgres, client: "Client[Database]") -> None:
        self.client = client
        self.schema = election.schema
        self._values = {
            "name": election.name,
            "candidate": client.candidate,
            "ttl": election.ttl,
            "schema": election.schema,
        }
        self._is_inspected = False
        self.has_existed = False  # whether this candidate has used the table

    def ask(self, statements: LiteralString, until: float, **values: Any) -> Rows:
        """Return the rows of each statement that has some. Raises as ``Database.ask``."""
        return self.client.ask(partial(self.run, statements=statements, **values), until)

    def run(
        self,
        database: "Database",
        job: Job,
        statements: LiteralString,
        after_commit: LiteralString = "",
        **more: Any,
    ) -> Rows:
        """Do what ``ask`` does, in the worker that has the connection.

        The statements ``after_commit`` are a second transaction in the same message.
        """
        limits = {
            "statement_timeout": _milliseconds(job.statement_time),
            "lock_timeout": _milliseconds(job.lock_wait),
        }
        begin = BEGIN if self.schema is None else BEGIN + IN_SCHEMA
        timeout = job.until - clocks.monotonic()
        if after_commit:
            statements += COMMIT + begin + after_commit
        try:
            return database.ask(begin + statements, self._values | limits | more, timeout)
        except StoreError as error:
            if sqlstate(error) == LOCKED:
                raise Locked(*error.args) from error.__cause__
            # A server that only imitates PostgreSQL may lack ``pg_locks``, which the sweep reads.
            is_missing = sqlstate(error) == NO_TABLE and "pg_locks" not in statements
            if is_missing and (self.has_existed or "token" in more or "tokens" in more):
                report_vanished("otpy_elections")
            raise

    def rows(self, database: "Database", job: Job, statement: LiteralString, **more: Any) -> Any:
        """Return the rows of one statement in a worker, or none if the table does not exist."""
        try:
            results = self.run(database, job, statement, **more)
        except StoreError as error:
            if sqlstate(error) != NO_TABLE:
                raise
            return []
        return results[0] if results else []

    def check(self, until: float) -> None:
        """Raise ``StoreRefused`` if the table must not be used.

        The server is asked until the table exists.
        """
        if not self._is_inspected:
            self._is_inspected = self._exists(until)

    def create(self, until: float) -> None:
        """Create the table unless it exists. Raises ``StoreRefused`` with the remedy."""
        advice = self.advice(f"\n{owners_script(SCHEMA, *RELATIONS)};{RIGHTS}")
        ensure_table(partial(self._exists, until), partial(self._create, until), advice)

    def advice(self, statements: str) -> str:
        """Return the advice for a missing right, with the statements that an owner must run."""
        if self.schema is not None:
            schema = quoted(self.schema)
            statements = (
                f"\nCREATE SCHEMA IF NOT EXISTS {schema};\nGRANT USAGE ON SCHEMA {schema} TO ...;"
                f"\nSET search_path = {schema};{statements}"
            )
        return f"Its owner must run: {statements}"

    def _create(self, until: float) -> None:
        statements: str = SCHEMA
        if self.schema is not None and not self._last_rows(until, FIND_SCHEMA):
            schema = quoted(self.schema).replace("%", "%%")
            statements = f"CREATE SCHEMA IF NOT EXISTS {schema};{statements}"
        create_in_postgres(partial(self._last_rows, until), statements, *RELATIONS)

    def _exists(self, until: float) -> bool:
        tables, ((has_sequence,),) = self.ask(INSPECT, until)
        if not tables:
            check_not_hidden(partial(self._last_rows, until), "otpy_elections")
            return False
        check_format(tables[0][0] or "")
        return bool(has_sequence)

    def _last_rows(self, until: float, statements: LiteralString) -> Rows:
        return self.ask(statements, until)[-1]


class PostgresStore(TableStore["Database"]):
    def __init__(self, election: Postgres, candidate: str, now: Now) -> None:
        super().__init__(election, database_of, election.url, candidate, now)
        self.schema = election.schema
        self.table = Table(election, self.client)
        self.take: LiteralString = TAKE
        self.notify: LiteralString = NOTIFY
        self._table_oid: int | None = None  # as the latest attempt to take the row has found it
        self._may_list = True  # False once the server has refused to look for marks
        self._url = election.url
        self._where = election._otpy_address, election.schema

    def release(self, session: int, timeout: float) -> None:
        until = clocks.monotonic() + timeout
        if self.deletes_row:
            self._delete(DELETE, until, token=session)
            return
        release = partial(self.table.rows, token=session)
        try:
            self.client.ask(partial(release, statement=RELEASE + self.notify), until)
        except StoreError as error:
            if not (self.notify and is_lasting(error)):
                raise
            self.client.ask(partial(release, statement=RELEASE), until)
            self.notify = ""
            warn_of_refused_notices(error)

    def holder(self, timeout: float) -> Holder | None:
        until = clocks.monotonic() + timeout
        self.table.check(until)
        row = self.own_row(until)
        return None if row is None else Holder(row.candidate, row.token)

    def write(self, rows: Mapping[str, Row], timeout: float) -> None:
        names = sorted(rows)  # all nodes lock rows in this order
        columns = {
            "names": names,
            "candidates": [rows[name].candidate for name in names],
            "tokens": [rows[name].token for name in names],
            "seconds": [rows[name].seconds_left for name in names],
        }
        self.table.ask(WRITE, clocks.monotonic() + timeout, **columns)

    def purge(self, prefix: str, seconds: int, timeout: float) -> None:
        self._delete(PURGE, clocks.monotonic() + timeout, prefix=prefix, age=seconds)

    def _delete(self, statement: LiteralString, until: float, **values: Any) -> None:
        try:
            self.client.ask(partial(self.table.rows, statement=statement, **values), until)
        except StoreError as error:
            if sqlstate(error) == NO_RIGHT:
                raise StoreRefused(f"{error}. {self.table.advice(RIGHTS)}") from None
            raise

    def _take(self, until: float) -> Acquired[int] | Taken[int]:
        while True:
            self.table.check(until)
            if not self.table.has_existed:
                close_tables(lambda sql: self.table.ask(sql, until)[-1], *RELATIONS)
            try:
                answer = self.client.ask(self._try_to_take, until)
            except StoreError as error:
                self._prepare(error, until)
                continue
            if self._where not in _PROTECTED:
                self._protect(until)
            self.table.has_existed = True
            return answer if isinstance(answer, Taken) else self._begin_term(*answer, until)

    def _renewal(self, token: int) -> tuple[Hashable, Run, Any]:
        return ("renew", self.schema, self.ttl, self.now), self._renew_all, (self.name, token)

    # These methods run in the worker that has the connection.

    def _select(self, database: "Database", job: Job, names: list[str], /) -> dict[str, Row]:
        found = self.table.rows(database, job, READ, names=names)
        return {name: Row(*columns) for name, *columns in found}

    def _try_to_take(self, database: "Database", job: Job) -> tuple[Mark, float, bool] | Taken[int]:
        """Return the term's mark, the time before the request, and whether to sweep.

        A follower knows the election's lock. It looks for marks in the same message, but only after
        it has committed its claim to the row. Usually there are none, which saves a round trip.
        """
        sent, known = self.now(), self._table_oid
        lock = None if known is None else election_lock(known, self.name)
        look = IS_ANY_MARKED if known is not None and self._may_list else ""
        taken, holder, *marks = self.table.run(database, job, self.take, look, lock=lock)
        self._table_oid = holder[0][3] if holder else known
        if taken:
            token, name, schema, oid = taken[0]
            where = name, schema, oid, server_at(self._url)
            is_clear = oid == known and marks == [[(token, False)]]
            return Mark(self.name, self.candidate, token, *where), sent, not is_clear
        if not holder or holder[0][0] == self.candidate:
            raise self.locked()
        return Taken(max(0.0, holder[0][2]), token=holder[0][1])

    def _renew_all(self, database: "Database", job: Job) -> list[float | None]:
        names, tokens = map(list, zip(*job.values, strict=True))
        sent, places = self.now(), range(1, len(names) + 1)
        found = self.table.rows(database, job, RENEW, names=names, tokens=tokens)
        failed = set(found[0][0] if found else places)
        return [None if place in failed else sent for place in places]

    # The beginning of a term.

    def _protect(self, until: float) -> None:
        """Turn the fence on, even in a follower, whose engines then have their rights checked."""

        def ask(query: Any) -> Any:
            return self.table.ask(query, until)[0][0]

        hooks.protect(find_place(ask, self._url, ask(f"SELECT {PLACE}")[1], Mark.table))
        _PROTECTED.add(self._where)

    def _begin_term(
        self, mark: Mark, sent: float, must_sweep: bool, until: float
    ) -> Acquired[int] | Taken[int]:
        """End the transactions of earlier leaders, now that this candidate has the row."""
        ask = partial(self.table.ask, until=until, token=mark.token)
        # The sweep gets half of the remaining time, so that there is time left to release the row.
        halfway = (clocks.monotonic() + until) / 2
        try:
            swept = sweep(ask, mark, halfway) if must_sweep else mark
        except StillOpen as cause:
            # Release the row, because another candidate may have the right to end the transaction.
            # Send no NOTIFY, because two candidates without that right would keep waking each
            # other.
            ask(RELEASE)
            return Blocked(BLOCKED_INTERVAL, cause=str(cause))
        if swept is None:
            return Taken(0.0)
        return Acquired(sent, mark.token, mark.token, fence=swept)

    def _prepare(self, error: StoreError, until: float) -> None:
        """Remove what keeps the key from being taken, or raise ``error``."""
        if is_lasting(error) and self._table_oid is not None and self._may_list:
            self._may_list = False
        elif sqlstate(error) == NO_TABLE:
            self.table.create(until)
        elif is_lasting(error) and self.take is TAKE and not self._has_timeline(until):
            self.take = TAKE_WITHOUT_TIMELINE
        elif sqlstate(error) == NO_RIGHT:
            raise StoreRefused(f"{error}. {self.table.advice(RIGHTS)}") from None
        else:
            raise error

    def _has_timeline(self, until: float) -> bool:
        """Return whether the server shows its timeline. Some managed services do not."""
        try:
            self.table.ask(f"SELECT {TIMELINE};", until)
        except StoreError as error:
            if not is_lasting(error):
                raise
            return False
        return True


def checked_schema(what: str, schema: object) -> str:
    name = trimmed(schema) if isinstance(schema, str) else ""
    if not (name and name.isprintable() and len(name.encode()) <= LONGEST_SCHEMA):
        raise BadArgument(
            f"{what}(schema={shown(schema)}): expected a name of 1 to {LONGEST_SCHEMA} bytes"
        )
    return name


def _milliseconds(seconds: float) -> int:
    """Return a time limit for the server, for which 0 would mean none."""
    return max(1, int(min(seconds * 1000, LONGEST_TIMEOUT)))
