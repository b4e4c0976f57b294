"""Elections that PostgreSQL decides: ``Postgres("warmer", "postgresql://user@host/db")``.

Each election is a row of the table ``otpy_elections``, which says who holds it and until when.
These rules make it safe:

- Only the server's clock judges whether a row has expired.
- A row that is given back stays, and a new token is drawn under the row's lock, so tokens grow.
- A token begins with the server's timeline. A standby that takes over may have missed the last
  numbers of the sequence and give them again, but on a new timeline.
- Take-overs and renewals are on the server's disk before they are answered, whatever
  ``synchronous_commit`` is: a row that a crash sets back would let two lead.

Advisory locks would not do. Through a pooler, or on a primary and a standby, two sessions get the
same one, and a holder that hangs or whose host has vanished keeps it.
"""

import json
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, LiteralString

from otpy.election.store import (
    TTL,
    Acquired,
    Holder,
    Lost,
    Now,
    Store,
    StoreElection,
    Taken,
    Watch,
    check_ttl,
)
from otpy.runtime.logger import logger
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy.election._postgres_connection import Connection, Database

LOG = logger("otpy.election")
SCHEME = r"(?i)postgres(ql)?(\+\w+)?://"  # SQLAlchemy names the driver behind a "+"
LONGEST_NAME = 1000  # bytes; an index and a notice take no more than a few thousand
LONGEST_TIMEOUT = 2**31 - 1  # milliseconds that the server accepts

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS otpy_elections (
    name text PRIMARY KEY,
    candidate text NOT NULL,
    token bigint NOT NULL,
    until timestamptz NOT NULL
);
CREATE SEQUENCE IF NOT EXISTS otpy_election_tokens;
"""
RIGHTS: Final = """
GRANT SELECT, INSERT, UPDATE ON otpy_elections TO ...;
GRANT USAGE ON SEQUENCE otpy_election_tokens TO ...;
"""
# All statements of one message are one transaction. Without a time-out the server would go on
# waiting for a lock for clients that have given up.
BEGIN: Final = """
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL synchronous_commit = on;
SET LOCAL statement_timeout = %(milliseconds)s;
"""
HOLDER: Final = """
SELECT candidate, token, extract(epoch FROM until - clock_timestamp())::float8
FROM otpy_elections WHERE name = %(name)s AND until > clock_timestamp();
"""
TIMELINE: Final = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint"


def _take(timeline: LiteralString) -> LiteralString:
    # An upgrade of the server may set the timeline back; the token in the row then goes on.
    return f"""{BEGIN}
INSERT INTO otpy_elections VALUES (%(name)s, '', 0, 'epoch') ON CONFLICT DO NOTHING;
UPDATE otpy_elections SET
    candidate = %(candidate)s,
    token = greatest(token + 1, ({timeline} << 40) + nextval('otpy_election_tokens')),
    until = clock_timestamp() + %(ttl)s * interval '1 second'
WHERE name = %(name)s AND (until <= clock_timestamp() OR candidate = %(candidate)s)
RETURNING token;
{HOLDER}"""


TAKE: Final = _take(TIMELINE)
TAKE_WITHOUT_TIMELINE: Final = _take("0::bigint")
RENEW: Final = f"""{BEGIN}
UPDATE otpy_elections SET until = clock_timestamp() + %(ttl)s * interval '1 second'
WHERE name = %(name)s AND token = %(token)s AND until > clock_timestamp()
RETURNING token;
{HOLDER}"""
RELEASE: Final = f"""{BEGIN}
UPDATE otpy_elections SET until = 'epoch'
WHERE name = %(name)s AND token = %(token)s AND until > 'epoch'
RETURNING pg_notify('otpy_elections', json_build_array(name, candidate)::text);
"""

# SQLSTATEs.
NO_TABLE = "42P01"
CREATED_MEANWHILE = ("23505", "42710", "42P07")  # "IF NOT EXISTS" does not prevent them
NO_RIGHT = "42501"


@dataclass(frozen=True)
class Postgres(StoreElection):
    """An election in a PostgreSQL database: ``Postgres("warmer", "postgresql://user@host/db")``.

    ``url`` is a URL or a text like ``host=a,b dbname=jobs``, as libpq takes it. What it leaves out
    comes from the variables ``PGHOST``, ``PGUSER`` and so on. Of several hosts the first one that
    takes writes is used.

    If ``url`` leads to a pooler such as PgBouncer, ``direct`` should lead to the server itself:
    notices do not pass a pooler, and without them a key that is given back is noticed later.

    The table is created if it does not exist. This needs psycopg:
    ``pip install 'otpy-actors[postgres]'``.
    """

    url: str = field(default="", repr=False)  # it may have a password
    ttl: float = TTL
    direct: str | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        super().__post_init__()
        if "\0" in self.name or len(self.name.encode(errors="replace")) > LONGEST_NAME:
            expected = f"expected at most {LONGEST_NAME} bytes, none of them 0"
            raise BadArgument(f"Postgres({shown(self.name):.80}): {expected}")
        least = "a shorter one ends by itself on a busy machine"
        check_ttl("Postgres", self.ttl, self.least_ttl, least)
        for conninfo in (self.url, self.direct):
            if conninfo is not None:
                database_of(conninfo)

    def store(self, candidate: str, now: Now) -> "PostgresStore":
        return PostgresStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "PostgresWatch":
        return PostgresWatch(self, candidate)


class PostgresStore(Store[int]):
    """The requests of one candidate; its session is the token."""

    def __init__(self, election: Postgres, candidate: str, now: Now) -> None:
        self.database = database_of(election.url)
        self.values = {"name": election.name, "candidate": candidate, "ttl": election.ttl}
        self.now = now
        self.take: LiteralString = TAKE

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        sent, until = self.now(), time.monotonic() + timeout
        while True:
            try:
                timeout = until - time.monotonic()
                taken, holder = self.database.ask(self.take, self._values(timeout), timeout)
            except StoreError as error:
                self._prepare(error, until)
                continue
            if taken:
                ((token,),) = taken
                return Acquired(sent, token, token)
            return Taken(max(0.0, holder[0][2]) if holder else 0.0)

    def renew(self, session: int, timeout: float) -> float | Lost:
        sent = self.now()
        renewed, holder = _rows(self.database, RENEW, self._values(timeout, session), timeout)
        if renewed:
            return sent
        return Lost("other_holder" if holder else "key_gone")

    def release(self, session: int, timeout: float) -> None:
        _rows(self.database, RELEASE, self._values(timeout, session), timeout)

    def holder(self, timeout: float) -> Holder | None:
        rows = _rows(self.database, HOLDER, self.values, timeout)[0]
        return Holder(*rows[0][:2]) if rows else None

    def _values(self, timeout: float, token: int | None = None) -> dict[str, Any]:
        milliseconds = max(1, min(int(timeout * 1000), LONGEST_TIMEOUT))
        return {**self.values, "token": token, "milliseconds": milliseconds}

    def _prepare(self, error: StoreError, until: float) -> None:
        """Remove what keeps the key from being taken, or raise ``error``."""
        state = sqlstate(error)
        if state == NO_TABLE:
            try:
                self.database.ask(SCHEMA, {}, until - time.monotonic())
            except StoreError as failure:
                if sqlstate(failure) == NO_RIGHT:
                    raise StoreRefused(f"{failure}. Its owner must run: {SCHEMA}{RIGHTS}") from None
                if sqlstate(failure) not in CREATED_MEANWHILE:
                    raise
        elif self.take is TAKE and "_wal" in str(error):  # pg_walfile_name or pg_current_wal_lsn
            LOG.warning("%s: after a failover of PostgreSQL, a token may be given again", error)
            self.take = TAKE_WITHOUT_TIMELINE
        elif state == NO_RIGHT:
            raise StoreRefused(f"{error}. Its owner must run: {RIGHTS}") from None
        else:
            raise error


class PostgresWatch(Watch):
    """The wait for a notice that another candidate has given the key back."""

    def __init__(self, election: Postgres, candidate: str) -> None:
        self.name, self.candidate, self.ttl = election.name, candidate, election.ttl
        self.may_be_pooled = election.direct is None
        self.database = database_of(election.url if election.direct is None else election.direct)
        self.listening: Connection | None = None

    def wait(self, seconds: float) -> bool:
        until = time.monotonic() + seconds
        while self.listening is None or self.listening is not self.database.connection:
            self._listen(self.ttl)
            # The key may have been given back before.
            if not _rows(self.database, HOLDER, {"name": self.name}, self.ttl)[0]:
                return True
        while payloads := self.database.notices(until):
            if any(map(self._concerns, payloads)):
                return True
        return False

    def _listen(self, timeout: float) -> None:
        """Listen on a new connection, unless it leads to a pooler, which passes no notices on."""
        (((served_by,),),) = self.database.ask("SELECT pg_backend_pid();", {}, timeout)
        connection = self.database.connection
        if (
            self.may_be_pooled
            and connection is not None
            and connection.info.backend_pid != served_by
        ):
            LOG.warning(
                "%s: url= leads to a pooler, so a key that is given back is noticed only when its "
                "time is up; direct= should lead to the server itself",
                self.name,
            )
        else:
            self.database.ask("LISTEN otpy_elections;", {}, timeout)
        self.listening = self.database.connection

    def _concerns(self, payload: str) -> bool:
        try:
            name, candidate = json.loads(payload)
        except (ValueError, TypeError):
            return True  # somebody has sent it by hand
        return bool(name == self.name and candidate != self.candidate)


def is_postgres_url(text: str) -> bool:
    """Return whether a text is a URL of PostgreSQL, in any of the forms that otpy takes."""
    return re.match(SCHEME, trimmed(text)) is not None


def database_of(conninfo: str) -> "Database":
    """Return the connections to a database, not yet open. Raises ``BadArgument``.

    Raises ``StoreRefused`` if psycopg is missing.
    """
    try:
        from otpy.election._postgres_connection import Database
    except ImportError as error:
        raise StoreRefused(
            f"PostgreSQL needs psycopg ({error}); "
            "install it with: pip install 'otpy-actors[postgres]'"
        ) from error
    return Database(conninfo)


def _rows(
    database: "Database", statements: LiteralString, values: Mapping[str, Any], timeout: float
) -> list[list[Any]]:
    """Return what ``database.ask`` returns, or no rows if the table does not exist."""
    try:
        return database.ask(statements, values, timeout)
    except StoreError as error:
        if sqlstate(error) == NO_TABLE:
            return [[], []]
        raise


def sqlstate(error: StoreError) -> str | None:
    """Return the SQLSTATE of an error that the server has given."""
    return getattr(error.__cause__, "sqlstate", None)
