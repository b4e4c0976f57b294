"""A counter for ``checked_requests.py``: as a key and as a row."""

import asyncio
import inspect
import logging
import sqlite3

import psycopg

from otpy import aio, horde, supervisor
from tests.devtools.benchmarks.counters import Async, Thread
from tests.devtools.benchmarks.load import repeat

CREATE = "CREATE TABLE counters (id text PRIMARY KEY, value int)"
INSERT = "INSERT INTO counters VALUES ('a', 0)"
SELECT = "SELECT value FROM counters WHERE id = %s"
UPDATE = "UPDATE counters SET value = %s WHERE id = %s"
PATIENT = 60.0  # seconds


class Caller:
    def __init__(self):
        self.runner = asyncio.Runner()

    def repeat(self, method, count):
        request = getattr(self, method)
        if inspect.iscoroutinefunction(request):
            self.runner.run(repeat(request, 1, count))
        else:
            for _ in range(count):
                request()


class Key(Caller):
    def __init__(self, url):
        super().__init__()
        logging.disable(logging.WARNING)  # of ``fsync``
        supervisor.start_link([horde.child_spec(name="keys", store=url)])
        self.write()  # so that the reads find a row
        self.runner.run(self.async_write())

    def read(self):
        return horde.call("keys", (Thread, "a"), Thread.read(), PATIENT)

    def write(self):
        return horde.call("keys", (Thread, "a"), Thread.add(1), PATIENT)

    async def async_read(self):
        return await aio.horde.call("keys", (Async, "a"), Async.read(), PATIENT)

    async def async_write(self):
        return await aio.horde.call("keys", (Async, "a"), Async.add(1), PATIENT)


class PostgreSQL(Caller):
    """It keeps its connections, and prepares each statement."""

    def __init__(self, url):
        super().__init__()
        options = {"autocommit": True, "prepare_threshold": 0}
        self.connection = psycopg.connect(url, **options)
        self.async_connection = self.runner.run(psycopg.AsyncConnection.connect(url, **options))
        self.connection.execute(CREATE)
        self.connection.execute(INSERT)

    def read(self, query=SELECT):
        return self.connection.execute(query, ["a"]).fetchone()[0]

    def write(self):
        with self.connection.transaction():
            value = self.read(f"{SELECT} FOR UPDATE")
            self.connection.execute(UPDATE, [value + 1, "a"])

    async def async_read(self, query=SELECT):
        cursor = await self.async_connection.execute(query, ["a"])
        return (await cursor.fetchone())[0]

    async def async_write(self):
        async with self.async_connection.transaction():
            value = await self.async_read(f"{SELECT} FOR UPDATE")
            await self.async_connection.execute(UPDATE, [value + 1, "a"])


class SQLite(Caller):
    """It uses the file of the keys. ``sqlite3`` keeps each statement prepared."""

    def __init__(self, url):
        super().__init__()
        self.connection = sqlite3.connect(url.removeprefix("sqlite:///"), isolation_level=None)
        self.connection.execute(CREATE)
        self.connection.execute(INSERT)

    def read(self):
        query = "SELECT value FROM counters WHERE id = ?"
        return self.connection.execute(query, ["a"]).fetchone()[0]
