"""The nodes of a cluster start together; one migrates the database, the others wait for it.

``election.once`` lets one node migrate at a time, and holds back the later children. If that node
dies, the next one goes on. With a database server, let it decide: ``Postgres("migration", url)``.
That adds a lock which outlasts a short network cut. A ``Global`` name needs no server, but has a
holder on each side of a network split. Every node runs the function in its turn, so each step is a
transaction that checks whether the step was made, and records that it is.
"""

import logging
import sqlite3
from contextlib import closing
from typing import Any

from otpy import (
    ClusterReady,
    GenServer,
    Global,
    InitResult,
    Ok,
    Pid,
    election,
    gen_server,
    process,
    supervisor,
)

LOG = logging.getLogger("migration")
ELECTION = Global("schema migration")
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


def children(file: str, min_nodes: int = 2) -> list[Any]:
    """The same list on every node; ``min_nodes`` is a majority of three.

    A global name is unique among the nodes that are connected, so the cluster comes first.
    """
    return [
        (ClusterReady, {"min_nodes": min_nodes, "timeout": 30.0}),
        election.once(ELECTION, migrate, file),
        (Orders, file),
    ]


def start_link(file: str, **options: int) -> Pid:
    """Start the tree; it returns when the database is migrated, by whomever."""
    return supervisor.start_link(children(file, **options), strategy="one_for_one")
