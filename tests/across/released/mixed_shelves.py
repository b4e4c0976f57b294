"""A part of ``mixed_shop``: rows, watches and limits for saved tasks.

Each client orders goods for the shelves, and a saved task delivers them. Every shelf has a row in
the shop's own table, and every node watches all shelves for as long as it runs.
"""

import sqlite3
from contextlib import closing
from typing import Any

import mixed_orders
import mixed_shop
from mixed_shop import ANSWERED, TIMEOUT, Item, origin_of

from otpy import At, GenServer, Ok, gen_server, horde, process
from otpy.testing import eventually

SHELVES = range(6)
SEEN: dict[int, list[str]] = {}  # the goods on each shelf, as this node's watcher last saw them


@horde.task_options(concurrency=1)
def deliver(item: Item) -> Item:
    return item


class Shelf(GenServer, green=True):
    """Its state lists the goods that were delivered."""

    row = horde.Row("shelves", lambda goods: {"goods": len(goods)} if goods else None)

    def init(self, number):
        return Ok([])

    @gen_server.request
    def order(self, goods, item):
        horde.start_task(deliver, item, then=Shelf.put)

    @gen_server.request
    def put(self, goods, item):
        goods.append(item)

    @gen_server.request(read_only=True)
    def contents(self, goods):
        return goods


def execute(folder: str, statement: str) -> list[Any]:
    file = f"{folder}/orders.db"
    with closing(sqlite3.connect(file, timeout=TIMEOUT, isolation_level=None)) as database:
        return database.execute(statement).fetchall()


def open_shelves(folder: str) -> None:
    """Watch the shelves, and add an order for goods to each round of the shop's client."""
    execute(folder, "CREATE TABLE IF NOT EXISTS shelves (id INTEGER PRIMARY KEY, goods INTEGER)")
    for shelf in SHELVES:
        SEEN[shelf] = []
        process.spawn(watch, shelf, green=True)
    mixed_shop.FURTHER_REQUESTS.append(order_goods)


def watch(shelf: int) -> None:
    try:
        for goods in horde.watch("checkout", (Shelf, shelf), Shelf.contents()):
            origins = [*map(origin_of, goods)]
            assert origins[: len(SEEN[shelf])] == SEEN[shelf], "the watch has gone back"
            SEEN[shelf] = origins
    except horde.KeyDeleted:
        del SEEN[shelf]


def order_goods(bank: list[At], life: str, number: int) -> None:
    origin = f"{life}#{number}"
    shelf = Shelf, number % len(SHELVES)
    horde.call("checkout", shelf, Shelf.order(Item(origin)), request_id=origin)
    ANSWERED.setdefault("goods", []).append(origin)


def check_shelves(folder: str, goods: list[str]) -> None:
    """Check that the watchers have seen each of the goods once, and that the rows agree."""

    def seen_goods() -> list[str]:
        return sorted(origin for shelf in SHELVES for origin in SEEN[shelf])

    eventually(lambda: seen_goods() == sorted(goods), TIMEOUT)
    counts = {shelf: len(seen) for shelf, seen in SEEN.items() if seen}
    assert dict(execute(folder, "SELECT id, goods FROM shelves")) == counts
    result = horde.refresh_rows("checkout", Shelf)
    assert (result.refreshed, result.failed, result.orphans) == (len(counts), {}, [])


def delete_shelves(folder: str) -> None:
    """Delete the shelves that have goods, and check that their rows are gone."""
    for shelf in mixed_orders.states_of("checkout", Shelf):
        horde.delete("checkout", (Shelf, shelf), TIMEOUT)
    assert execute(folder, "SELECT id FROM shelves") == []


def await_deletions() -> None:
    """Wait until the watch of each shelf that had goods has ended with ``KeyDeleted``."""
    eventually(lambda: not any(SEEN.copy().values()), TIMEOUT)
