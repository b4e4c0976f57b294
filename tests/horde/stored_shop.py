"""The table of a simulated shop, with the faults that ``carts.Store`` has for callbacks."""

import asyncio

import pytest

from otpy import (
    GenServer,
    NoReply,
    Reply,
    Stop,
    StoreError,
    StoreRefused,
    gen_server,
    horde,
    process,
    task,
)
from otpy._distribution.codec import decode, encode_stored
from otpy.horde._storage.proof_rows import PROOF
from otpy.horde._storage.sqlite import twin_of
from otpy.horde._storage.table import Table
from tests.horde.carts import Cart, Store

URL = "postgresql://shop"  # a simulation has a table in memory instead


@pytest.fixture
def batches(monkeypatch):
    """The sizes of the table's writes, each of which takes 20 ms."""
    sizes = []

    def faulty(name, method):
        def request(table, *arguments):
            if Store.is_away:
                raise StoreError("the store is away")
            if name != "write" or all(one.child[1] == PROOF for one in arguments[0]):
                return method(table, *arguments)
            process.sleep(0.02)
            sizes.append(len(arguments[0]))
            results = method(table, *arguments)
            if Store.lost_answers:
                Store.lost_answers -= 1
                raise StoreError("the answer is lost")
            return results

        return request

    for name in ("tags", "load", "write", "due", "due_among", "failing", "keys"):
        monkeypatch.setattr(Table, name, faulty(name, getattr(Table, name)))
    return sizes


def sql(shop, statement):
    return twin_of(shop.sim.sched).ask(statement)


def overwrite(shop, state):
    data = encode_stored(state).hex()
    sql(shop, f"UPDATE otpy_keys SET state = x'{data}', tag = tag || 'f'")


def stored(shop):
    """Return the saved state of each key, by the key's text."""
    if hasattr(shop.cls, "save_state"):
        return {str(key): row[0] for key, row in Store.rows.items()}
    rows = sql(shop, "SELECT key_text, state FROM otpy_keys WHERE horde = 'carts'")
    return {key: decode(data) for key, data in rows}


class Quitter(GenServer, green=True):
    def handle_call(self, request, from_, state):
        return Stop("shutdown")


class Basket(Cart):
    """It replies with its state itself, and has more ways to fail."""

    def init(self, key):
        self.key = key
        return super().init(key)

    def handle_call(self, request, from_, items):
        match request:
            case "half":
                items.append("half")
                raise RuntimeError("crash")
            case "linked":
                items.append("half")
                task.await_(task.async_(int, "x"))
            case "callee stops":  # the exit reason is ("shutdown", call), as for a graceful end
                items.append("half")
                gen_server.call(gen_server.start(Quitter, None), "hello")
            case "huge":
                items.append(bytes(5 * 2**20))
                return Reply(None)
            case ("early", item):
                items.append(item)
                gen_server.reply(from_, items)
                return NoReply()
            case "delete":
                horde.delete("carts", (type(self), self.key))
                return Reply("deleted")
            case int():
                items.append(request)
                return Reply(items)
        return super().handle_call(request, from_, items)


class ThreadBasket(Basket, green=False):
    pass


class AsyncBasket(Basket):
    async def handle_call(self, request, from_, items):
        await asyncio.sleep(0)
        return super().handle_call(request, from_, items)


class Callbacks(Store):
    """A save takes 20 ms, and bytes are refused."""

    def save_state(self, key, items, version):
        process.sleep(0.02)
        if any(type(item) is bytes for item in items):
            raise StoreRefused("no bytes, please")
        return super().save_state(key, items, version)


class SavedBasket(Callbacks, Basket):
    pass


class SavedThreadBasket(Callbacks, ThreadBasket):
    pass


class SavedAsyncBasket(Callbacks, AsyncBasket):
    pass
