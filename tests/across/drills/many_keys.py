"""A program for ``otpy run`` with many counters in the PostgreSQL at ``URL``.

Each line of its input is ``CLASS KEYS CALLERS``. It adds 1 to so many counters, and prints the sum.
"""

import os
import sys
from contextlib import contextmanager
from queue import Empty, SimpleQueue

import psycopg

from otpy import GenServer, Ok, Reply, Task, horde, task

TABLE = "CREATE TABLE counters (id int PRIMARY KEY, value int, version int)"
SAVE = """
    INSERT INTO counters VALUES (%s, %s, %s)
    ON CONFLICT (id) DO UPDATE SET value = excluded.value, version = excluded.version
    WHERE counters.version = excluded.version - 1"""
PATIENT = 120.0  # seconds
IDLE = SimpleQueue()


@contextmanager
def pooled():
    """Lend a connection. The pool has no limit, so only the horde bounds their number."""
    try:
        connection = IDLE.get_nowait()
    except Empty:
        connection = psycopg.connect(os.environ["URL"], autocommit=True)
    yield connection
    IDLE.put(connection)


class Threaded(GenServer[int]):
    def init(self, key):
        return Ok(0)

    def handle_call(self, amount, from_, value):
        return Reply(value + amount, value + amount)


class Green(Threaded, green=True):
    pass


class Async(Threaded):
    async def handle_call(self, amount, from_, value):
        return Reply(value + amount, value + amount)


class Callbacks:
    def load_state(self, key):
        with pooled() as connection:
            query = "SELECT value, version FROM counters WHERE id = %s"
            return connection.execute(query, [key]).fetchone()

    def save_state(self, key, value, version):
        with pooled() as connection:
            return connection.execute(SAVE, [key, value, version]).rowcount == 1


class GreenCallbacks(Callbacks, Green):
    pass


class AsyncCallbacks(Callbacks, Async):
    pass


def add(cls, keys):
    return sum(horde.call("counters", (cls, key), 1, PATIENT) for key in keys)


def obey():
    print(os.getpid(), flush=True)
    for name, *numbers in map(str.split, sys.stdin):
        cls, (keys, callers) = globals()[name], map(int, numbers)
        shares = [range(first, keys, callers) for first in range(callers)]
        tasks = [task.async_(add, cls, share, green=True) for share in shares]
        print(sum(task.await_many(tasks, None)), flush=True)


def children():
    store = {"store": os.environ["STORE"]} if os.environ["STORE"] else {}
    interval = float(os.environ["INTERVAL"]) or None
    return [horde.child_spec(name="counters", save_interval=interval, **store), (Task, obey)]
