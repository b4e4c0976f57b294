"""The nodes of a cluster start together; one migrates the database, the others wait for it.

``election.once`` lets one node migrate at a time, and holds back the later children. If that node
dies, the next one goes on. The database itself decides whose turn it is, so the nodes need not be
connected, and a network split does not start a second migration. Every node runs the function in
its turn, so each step is a transaction that checks whether the step was made, and records it.

``election.in_database`` also takes the URL of PostgreSQL or MySQL, where it works among hosts.
"""

import logging
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

from otpy import GenServer, InitResult, Ok, Pid, election, gen_server, process, supervisor

LOG = logging.getLogger("migration")
BUSY_TIMEOUT = 60.0  # seconds that the database may be busy
STEPS = (
    "create table orders (id integer primary key, price integer, amount integer)",
    "alter table orders rename column price to cents",
    "update orders set cents = cents * 100",  # made twice, it would do harm
)


def connect(file: str) -> sqlite3.Connection:
    """An SQLite file; any database whose transactions hold changes of the schema would do."""
    return sqlite3.connect(file, timeout=BUSY_TIMEOUT, isolation_level=None)


def migrate(file: str, steps: tuple[str, ...] = STEPS) -> None:
    """Make the steps that were not made yet, each whole or not at all."""
    with closing(connect(file)) as database:
        for version, step in enumerate(steps, 1):
            database.execute("begin immediate")
            (made,) = database.execute("pragma user_version").fetchone()
            if made >= version:
                database.execute("rollback")
                continue
            LOG.info("migrating to version %d", version)
            database.execute(step)
            database.execute(f"pragma user_version = {version}")
            database.execute("commit")


class Orders(GenServer[sqlite3.Connection]):
    """``(Orders, file)`` needs the new schema."""

    @classmethod
    def start_link(cls, file: str) -> Pid:
        return gen_server.start_link(cls, file, name=cls)

    def init(self, file: str) -> InitResult[sqlite3.Connection]:
        return Ok(process.own(connect(file)))

    @gen_server.request
    def turnover(self, database: sqlite3.Connection) -> int:
        """Return the value of all sales, in cents."""
        (cents,) = database.execute("select total(cents * amount) from orders").fetchone()
        return int(cents)


def turns(file: str) -> election.Election:
    """Return the election that decides which node migrates."""
    return election.in_database("schema migration", Path(file))


def children(file: str) -> list[Any]:
    """Return the children of every node."""
    return [election.once(turns(file), migrate, file), (Orders, file)]


def start_link(file: str) -> Pid:
    """Start the tree; it returns when the database is migrated, by whomever."""
    return supervisor.start_link(children(file), strategy="one_for_one")
