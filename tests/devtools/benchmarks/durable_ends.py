"""A document in PostgreSQL for ``durable.py``: as the state of a key, and as JSON in a row."""

import asyncio
import json
import logging
from functools import partial

import msgspec
import psycopg

from otpy import GenServer, Ok, aio, gen_server, horde, supervisor
from tests.devtools.benchmarks.load import repeat

LINES = {"100 B": 2, "10 kB": 200, "1 MB": 20_000}
SELECT = "SELECT state FROM documents WHERE size = %s"
UPDATE = "UPDATE documents SET state = %s WHERE size = %s"


def document(size):
    lines = [{"id": n, "name": f"article number {n}", "price": n / 7} for n in range(LINES[size])]
    return {"count": 0, "lines": lines}


class Document(GenServer[dict]):
    def init(self, size):
        return Ok(document(size))

    @gen_server.request(read_only=True)
    def read(self, state):
        return state["count"]

    @gen_server.request
    def write(self, state):
        state["count"] += 1
        return state["count"]


class GreenDocument(Document, green=True):
    pass


class Caller:
    """An event loop on the main thread, which awaits ``read`` or ``write`` of a subclass."""

    def __init__(self):
        self.runner = asyncio.Runner()

    def repeat(self, request, size, count):
        self.runner.run(repeat(partial(getattr(self, request), size), 1, count))


class Key(Caller):
    def __init__(self, url, name, check_rows, green=False):
        super().__init__()
        logging.disable(logging.WARNING)  # of ``fsync``, and of the time to encode 1 MB
        self.name = name
        self.cls = GreenDocument if green else Document
        supervisor.start_link([horde.child_spec(name=name, store=url, check_rows=check_rows)])

    async def read(self, size):
        return await aio.horde.call(self.name, (self.cls, size), Document.read(), 60)

    async def write(self, size):
        return await aio.horde.call(self.name, (self.cls, size), Document.write(), 60)


class Row(Caller):
    """It keeps its connection, and psycopg prepares the statements that it repeats."""

    decode = staticmethod(json.loads)
    encode = staticmethod(json.dumps)

    def __init__(self, url):
        super().__init__()
        self.connection = self.runner.run(psycopg.AsyncConnection.connect(url, autocommit=True))

    def create_table(self, url):
        with psycopg.connect(url) as setup:
            setup.execute("CREATE TABLE documents (size text PRIMARY KEY, state text)")
            for size in LINES:
                row = size, json.dumps(document(size))
                setup.execute("INSERT INTO documents VALUES (%s, %s)", row)

    async def _state(self, query, size):
        cursor = await self.connection.execute(query, [size])
        return self.decode((await cursor.fetchone())[0])

    async def read(self, size):
        return (await self._state(SELECT, size))["count"]

    async def write(self, size):
        async with self.connection.transaction():
            state = await self._state(f"{SELECT} FOR UPDATE", size)
            state["count"] += 1
            await self.connection.execute(UPDATE, [self.encode(state), size])
        return state["count"]


class FastRow(Row):
    """The same with the library that otpy itself uses to encode a state."""

    decode = staticmethod(msgspec.json.decode)

    def encode(self, state):
        return msgspec.json.encode(state).decode()
