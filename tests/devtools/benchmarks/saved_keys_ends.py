"""Counters in PostgreSQL for ``saved_keys.py``: as the keys of a horde, and as plain rows.

``count`` lets callers add 1 to random counters, checks the sum, and returns the time per request.
"""

import time
from functools import partial
from random import randrange

import psycopg
from psycopg_pool import ConnectionPool

from otpy import GenServer, Ok, Reply, aio, gen_server, horde, supervisor, task
from tests.devtools.benchmarks.worker import at_once

TABLE = "CREATE TABLE IF NOT EXISTS counters (id int PRIMARY KEY, value int, version int)"
SAVE = """
    INSERT INTO counters VALUES (%s, %s, %s)
    ON CONFLICT (id) DO UPDATE SET value = excluded.value, version = excluded.version
    WHERE counters.version = excluded.version - 1"""
SLOW_DOWN = """
    CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN PERFORM pg_sleep(0.02); RETURN NEW; END';
    CREATE TRIGGER slow BEFORE UPDATE ON counters FOR EACH ROW EXECUTE FUNCTION slow();
    CREATE TRIGGER slow BEFORE UPDATE ON otpy_keys FOR EACH ROW EXECUTE FUNCTION slow()"""


class Counter(GenServer[int]):
    def init(self, key):
        return Ok(0)

    @gen_server.request
    def add(self, value, amount):
        return Reply(value + amount, value + amount)


class Green(Counter, green=True):
    pass


class Async(Counter):
    @gen_server.request
    async def add(self, value, amount):
        return Reply(value + amount, value + amount)


class WithCallbacks(Green):
    connection = None

    def load_state(self, key):
        query = "SELECT value, version FROM counters WHERE id = %s"
        return self.connection.execute(query, [key]).fetchone()

    def save_state(self, key, value, version):
        return self.connection.execute(SAVE, [key, value, version]).rowcount == 1


CLASSES = {"green": Green, "async": Async, "thread": Counter, "callbacks": WithCallbacks}


def _calling(cls, keys, until):
    done = 0
    while not done or time.perf_counter() < until:
        horde.call("counters", (cls, randrange(keys)), cls.add(1))
        done += 1
    return done


async def _awaiting(cls, keys, until):
    done = 0
    while not done or time.perf_counter() < until:
        await aio.horde.call("counters", (cls, randrange(keys)), cls.add(1))
        done += 1
    return done


def _lock_and_update(connection, key):
    with connection.transaction():
        query = "SELECT value FROM counters WHERE id = %s FOR UPDATE"
        (value,) = connection.execute(query, [key]).fetchone()
        connection.execute("UPDATE counters SET value = %s WHERE id = %s", [value + 1, key])


def _update(connection, key):
    query = "UPDATE counters SET value = value + 1 WHERE id = %s RETURNING value"
    connection.execute(query, [key]).fetchone()


def _querying(pool, add, keys, until):
    done = 0
    while not done or time.perf_counter() < until:
        with pool.connection() as connection:
            add(connection, randrange(keys))
        done += 1
    return done


class Keys:
    """A node with the horde and its callers."""

    def __init__(self, url):
        self.connection = WithCallbacks.connection = psycopg.connect(url, autocommit=True)
        counters = horde.child_spec(name="counters", store=url, share_saves=True)
        self.tree = supervisor.start_link([counters])

    def slow_down(self):
        self.total(Green, 1)  # so that the horde has made its table
        self.connection.execute(f"{TABLE}; {SLOW_DOWN}")

    def total(self, cls, keys):
        return sum(horde.call("counters", (cls, key), cls.add(0)) for key in range(keys))

    def count(self, kind, keys, seconds, callers):
        cls, caller = CLASSES[kind], _awaiting if kind == "async" else _calling
        before, began = self.total(cls, keys), time.perf_counter()
        work = caller, cls, keys, began + seconds
        tasks = [task.async_(*work, green=issubclass(cls, Green)) for _ in range(callers)]
        done, ended = sum(task.await_many(tasks, None)), time.perf_counter()
        assert self.total(cls, keys) == before + done
        return (ended - began) / done

    def close(self):
        supervisor.stop(self.tree)


class OwnKeys:
    """A node on which each caller is a thread with a key of its own."""

    def __init__(self, url, name, options):
        self.name = name
        self.tree = supervisor.start_link([horde.child_spec(name=name, store=url, **options)])

    def cpu_time(self, callers, amount, count):
        def calling(key):
            for _ in range(count):
                horde.call(self.name, (Green, key), Green.add(amount))

        for key in range(callers):
            horde.call(self.name, (Green, key), Green.add(1))
        began = time.process_time()
        at_once(partial(calling, key) for key in range(callers))
        return (time.process_time() - began) / (callers * count)

    def close(self):
        supervisor.stop(self.tree)


class Rows:
    """A program whose threads share a pool. psycopg prepares the statements that they repeat."""

    def __init__(self, url, size):
        self.pool = ConnectionPool(url, min_size=size, kwargs={"autocommit": True}, open=True)
        self.pool.wait()
        self.execute = psycopg.connect(url, autocommit=True).execute

    def close(self):
        self.pool.close()

    def count(self, locks, keys, seconds, callers):
        add = _lock_and_update if locks else _update
        self.execute(TABLE)
        self.execute("TRUNCATE counters")
        self.execute("INSERT INTO counters SELECT generate_series(0, %s::int), 0", [keys - 1])
        began = time.perf_counter()
        work = [partial(_querying, self.pool, add, keys, began + seconds)] * callers
        done, ended = sum(at_once(work)), time.perf_counter()
        assert self.execute("SELECT sum(value) FROM counters").fetchone() == (done,)
        return (ended - began) / done
