"""The formats that otpy 0.7 has added to elections: ``in_database``, and the lock of the fence.

It is used like ``stored_shop``.
"""

from pathlib import Path
from typing import Any
from unittest.mock import patch

from mixed_shop import HEARD, TIMEOUT, Warmer, hear

from otpy import election, gen_server
from otpy._distribution.codec import decode_exact, encode_stored
from otpy.testing import eventually

LOCKS = """
SELECT 'otpy_elections'::regclass::oid, classid::bigint << 32 | objid::bigint
FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()
"""
SETTINGS = {"url": ""}


def database_url() -> str:
    return SETTINGS["url"]


def elections() -> list[Any]:
    """One election of each class, as a program in ``/srv/shop`` makes them."""
    options = {"direct": "postgresql://shop@primary/shop", "schema": "tenant"}
    with patch("os.getcwd", return_value="/srv/shop"):
        return [
            election.in_database("warmer", "sqlite:///shop.db", 7.0, schema="tenant"),
            election.in_database("warmer", "postgresql://shop@pooler/shop", 8.0, **options),
            election.in_database("warmer", "mysql://shop@primary/shop", 9.0),
            election.in_database("warmer", database_url, 10.0, **options),
        ]


def write_values(file: str) -> None:
    Path(file).write_bytes(encode_stored(elections()))


def read_values(file: str, url: str) -> str:
    """Check the stored elections; return the node that leads the last one, which is at ``url``."""
    stored = decode_exact(Path(file).read_bytes())
    assert stored == decode_exact(encode_stored(stored)) == elections()
    SETTINGS["url"] = url
    return election.leader(stored[-1], TIMEOUT).node


def lock_of_fence(url: str) -> dict[str, Any]:
    """Lead an election; return the lock that its fence takes, with what determines the number."""
    import psycopg

    class Candidate(Warmer, election=election.in_database("warmer", url)):
        def elected(self, state, lease):
            with psycopg.connect(url) as connection:
                election.fence(connection)
                hear("locks", connection.execute(LOCKS).fetchall())

    gen_server.start(Candidate, None)
    ((table_oid, lock),) = eventually(lambda: HEARD.get("locks"), TIMEOUT)
    return {"election": "warmer", "table_oid": table_oid, "lock": lock}
