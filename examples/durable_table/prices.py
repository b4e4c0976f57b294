"""Prices in a table that is filled from SQLite at the start, and survives ``kill -9``.

Every process reads the table without a message. One server writes: first to the file, then to the
table. So the table never shows a price that a crash could take back.
"""

import sqlite3
from typing import Any

from otpy import GenServer, InitResult, Ok, Pid, ets, gen_server
from otpy.ets import Table


class Prices(GenServer[sqlite3.Connection]):
    """The only writer. It runs on a thread of its own, because writing to a disk takes time."""

    @classmethod
    def start_link(cls, path: str, /) -> Pid:
        return gen_server.start_link(cls, path, name=cls)

    def init(self, path: str) -> InitResult[sqlite3.Connection]:
        file = sqlite3.connect(path)
        with file:
            file.execute("CREATE TABLE IF NOT EXISTS prices (item TEXT PRIMARY KEY, cents INTEGER)")
        rows = file.execute("SELECT item, cents FROM prices").fetchall()
        ets.insert("prices", rows)
        return Ok(file)

    @gen_server.request
    def put(self, file: sqlite3.Connection, item: str, cents: int) -> None:
        with file:  # commits
            file.execute("REPLACE INTO prices VALUES (?, ?)", (item, cents))
        ets.insert("prices", (item, cents))


def children(path: str) -> list[Any]:
    """Return the table and its writer, whose crashes the table outlives."""
    return [(Table, {"name": "prices"}), (Prices, path)]


def put(item: str, cents: int) -> None:
    """Set a price; when this returns, it is on the disk."""
    gen_server.call(Prices, Prices.put(item, cents))


def get(item: str) -> int | None:
    """Return a price, or None."""
    cents: int | None = ets.lookup_element("prices", item, 2, None)
    return cents
