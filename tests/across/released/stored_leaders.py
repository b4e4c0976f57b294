"""The formats that otpy 1.0 has added for leaders: the rows of ticks and bids, and cron's lock.

It is used like ``stored_shop``.
"""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import patch

import psycopg
from mixed_shop import HEARD, TIMEOUT, Warmer, hear
from stored_elections import SETTINGS, database_url

from otpy import GenServer, Global, Ok, cron, election, gen_server, supervisor
from otpy._distribution.codec import decode_exact, encode_stored
from otpy.django import DatabaseElection
from otpy.testing import eventually

# The row of each name from the third on has a digest, for a different reason.
GLOBAL_NAMES = ["report", ("tenant", 7), "https://shop.example/hook", "März", "long " * 40]
ROWS = "SELECT name, candidate, token FROM otpy_elections WHERE until > now() ORDER BY name"
LOCKS = """
SELECT classid::bigint << 32 | objid::bigint
FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()
"""


def rows(url: str) -> list[Any]:
    with psycopg.connect(url) as connection:
        return connection.execute(ROWS).fetchall()


def rows_of_ticks(url: str) -> list[str]:
    """Run a ticking server under each of the names in turn; return the name of its row."""

    class Report(GenServer, every=3600):
        def init(self, name):
            return Ok(name)

        def handle_tick(self, name):
            hear(repr(name), [row[0] for row in rows(url)])

    found: list[str] = []
    for name in GLOBAL_NAMES:
        gen_server.start(Report, name, name=Global(name))
        found += {*eventually(lambda name=name: HEARD.get(repr(name)), TIMEOUT)} - {*found}
    return found


def stand_twice(url: str, spread: bool) -> None:
    """Start candidates in two elections."""
    for name in ("mails", "orders"):

        class Candidate(Warmer, election=election.in_database(name, url, 60.0, spread=spread)):
            pass

        gen_server.start(Candidate, None)


def spread_elections() -> list[Any]:
    options = {"direct": "postgresql://shop@primary/shop", "schema": "tenant", "spread": True}
    with patch("os.getcwd", return_value="/srv/shop"):
        return [
            election.in_database("warmer", "postgresql://shop@pooler/shop", 8.0, **options),
            election.in_database("warmer", "mysql://shop@primary/shop", 9.0, spread=True),
            election.in_database("warmer", database_url, 10.0, **options),
            DatabaseElection("warmer", ttl=11.0, spread=True),
        ]


def write_values(file: str) -> None:
    Path(file).write_bytes(encode_stored(spread_elections()))


def read_values(file: str) -> list[str]:
    """Check that this version makes the same elections as the stored ones; describe them."""
    stored = decode_exact(Path(file).read_bytes())
    assert stored == decode_exact(encode_stored(stored)) == spread_elections()
    return [*map(repr, stored)]


def bill() -> None:
    with psycopg.connect(database_url()) as connection:
        election.fence(connection)
        hear("locks", [lock for (lock,) in connection.execute(LOCKS)])


def lock_of_job(url: str) -> int:
    """Run the slot of 29 February 2024; return the lock that its fence takes."""
    SETTINGS["url"] = url
    options = {"crontab": [("0 0 29 2 *", bill, {"name": "März"})], "ledger": url}
    child = (cron.Cron, options | {"schema": "tenant"})
    supervisor.start_link([child], strategy="one_for_one", name="jobs")
    cron.backfill("März", *(datetime(year, 1, 1, tzinfo=UTC) for year in (2024, 2025)))
    (lock,) = eventually(lambda: HEARD.get("locks"), TIMEOUT)
    return lock
