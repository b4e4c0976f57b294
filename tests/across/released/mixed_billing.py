"""A part of ``mixed_shop``: a fenced leader, elected with ``in_database``.

The leader numbers bills in the database that holds its election, which is PostgreSQL or SQLite.
"""

import sqlite3
from contextlib import closing
from typing import Any

from mixed_shop import TIMEOUT

from otpy import Leader, election, erpc, node, supervisor
from tests.helpers.waiting import until

TTL = 60.0  # seconds; no stall of the machine may end a term
TABLE = "CREATE TABLE IF NOT EXISTS bills (number int, token bigint, life text)"


def connect(url: str) -> Any:
    if url.startswith("sqlite"):
        return closing(sqlite3.connect(url.removeprefix("sqlite:///"), timeout=TIMEOUT))
    import psycopg

    return psycopg.connect(url)


def bills(url: str) -> list[Any]:
    with connect(url) as database:
        return database.execute("SELECT * FROM bills ORDER BY number").fetchall()


def billing_at(url: str) -> Any:
    return election.in_database("billing", url, TTL)


def create_table(url: str) -> None:
    with connect(url) as database:
        database.execute(TABLE)
        database.commit()


def start_billing(url: str, life: str) -> None:
    """Add this node's candidate to the shop. ``life`` names this run of the node."""

    class Billing(Leader, election=billing_at(url), every=0.5):
        def elected(self, state, lease):
            self.handle_tick(state)

        def handle_tick(self, state):
            with connect(url) as database:
                election.fence(database)
                (last,) = database.execute("SELECT coalesce(max(number), 0) FROM bills").fetchone()
                token = election.lease().token
                database.execute(f"INSERT INTO bills VALUES ({last + 1}, {token}, '{life}')")
                database.commit()

    supervisor.start_child("shop", supervisor.child_spec(Billing, id="billing"))


def stop_billing() -> None:
    supervisor.terminate_child("shop", "billing")


def resume_billing() -> None:
    supervisor.restart_child("shop", "billing")


def await_bill(url: str, life: str) -> None:
    """Wait for a bill of this node. Then send the election to the others, which must agree."""
    until(lambda: life in (row[2] for row in bills(url)), TIMEOUT)
    for name in node.list_():
        leader = erpc.call(name, election.leader, billing_at(url), TIMEOUT, timeout=TIMEOUT)
        assert leader.node == node.self_()


def check_bills(url: str) -> None:
    """Check that the numbers have no gap and no repetition, and that no term has come back."""
    numbers, tokens, _ = map(list, zip(*bills(url), strict=True))
    assert numbers == [*range(1, len(numbers) + 1)]
    assert tokens == sorted(tokens)
