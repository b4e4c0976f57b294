"""A shop whose work leaves its keys: transfers, payments, a model's answers and broadcasts.

Each key logs what it has done, with the number of the client's request. The payment service and
the listeners write records, which outlive their nodes.
"""

import asyncio
import os
import socket
import time
from contextlib import closing, suppress
from functools import partial

from otpy import GenServer, Ok, PubSub, gen_server, horde, pubsub
from otpy._distribution.codec import decode
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.table import table_at
from otpy.testing import record

PATIENT = 120.0  # seconds; for a busy machine
POPULAR = 5  # accounts, items and chats


def charge(number):
    """Block before and after the charge, in two ways that otpy cannot interrupt."""
    time.sleep(0.3)
    record("charged", number, id=horde.task_id())
    ours, theirs = socket.socketpair()
    with ours, theirs, suppress(TimeoutError):
        ours.settimeout(0.3)
        ours.recv(1)
    return number


async def model(number):
    await asyncio.sleep(0.6)
    return number


class Logging(GenServer):
    def init(self, key):
        self.key = key
        return Ok([])


class Account(Logging, green=True):
    @gen_server.request
    def transfer(self, log, number, to):
        log.append(("debit", number))
        horde.tell("shop", (Account, to), Account.credit(number))
        return number

    @gen_server.request
    def credit(self, log, number):
        log.append(("credit", number))


class Stock(Logging):
    @gen_server.request
    def reserve(self, log, number):
        log.append(("reserved", number))
        return number


class Order(Logging, green=True):
    @gen_server.request
    def place(self, log, number):
        log.append(("placed", number))
        horde.tell("shop", (Stock, number % POPULAR), Stock.reserve(number), then=Order.pay)
        return number

    @gen_server.request
    def pay(self, log, number):
        horde.start_task(charge, number, then=Order.paid)

    @gen_server.request
    def paid(self, log, number):
        log.append(("paid", number))


class Chat(Logging):
    @gen_server.request
    async def ask(self, log, number):
        await self.add(log, "question", number)
        horde.start_task(model, number, then=partial(Chat.add, "answer"))
        return number

    @gen_server.request
    async def add(self, log, word, number):
        log.append((word, number))
        horde.after_save(pubsub.broadcast, "news", "lines", (self.key, len(log) - 1, word, number))


class Code(Logging, green=True):
    """A one-time code that reports its end to another key, and deletes itself."""

    @gen_server.request
    def issue(self, log):
        log.append(("issued", self.key))
        horde.start_task(Code.expire(), after=0.5)
        return self.key

    @gen_server.request
    def expire(self, log):
        horde.tell("shop", (Chat, 0), Chat.add("expired", self.key))
        horde.delete("shop", (Code, self.key))


class Listener(GenServer):
    def init(self, arg):
        pubsub.subscribe("news", "lines")
        return Ok(None)

    def handle_info(self, line, state):
        record("heard", line=line)


def children():
    store = os.environ["STORE"]
    takeover = float(os.environ["TAKEOVER"])
    shop = horde.child_spec(name="shop", store=store, takeover_after=takeover, idle_timeout=2)
    return [(PubSub, {"name": "news"}), (Listener, None), shop]


def ask(child, request, number):
    assert horde.call("shop", child, request, PATIENT, request_id=number) == number


def transfer(number):
    to = number // POPULAR % POPULAR
    ask((Account, number % POPULAR), Account.transfer(number, to), number)


def order(number):
    ask((Order, number), Order.place(number), number)


def question(number):
    ask((Chat, number % POPULAR), Chat.ask(number), number)


def code(number):
    ask((Code, number), Code.issue(), number)


def repeat(function, numbers):
    for number in numbers:
        function(number)


def rows():
    """Return the log and the tasks of each key. A request would wake a key that otpy forgot."""
    found = {}
    with closing(table_at(os.environ["STORE"], "shop")) as table, table._request() as sql:
        query = "SELECT identity, state FROM otpy_keys WHERE class_name LIKE :ours"
        for identity, column in sql.ask(query, ours=f"{__name__}%"):
            cls, key = decode(identity)
            state, _, books = unpacked(column, None)
            found[cls.__name__, key] = decode(state), [*map(repr, books.tasks.values())]
    return found
