"""The application of the fence's drills: a leader numbers invoices, and requests record visits.

The leader reads the last number and writes the next one. The table has no unique index, so only the
fence keeps a number from being used twice. Requests use the same engine, outside any term.
"""

import asyncio
import os
import time
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

import psycopg
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session

from otpy import Leader, Task, election, process, supervisor
from otpy.election import _postgres as postgres
from otpy.testing import record

TTL = 2  # seconds
INTERVAL = 0.01  # seconds between two invoices, and between two checks of a held transaction
WORK = 0.02  # seconds that the leader spends after its read, and again after its write
TABLES = """
DROP TABLE IF EXISTS invoice, account, visit, otpy_elections;
CREATE TABLE invoice (number int, token bigint, began timestamptz);
CREATE TABLE account AS SELECT 0 AS used;
CREATE TABLE visit (number int);
"""
LOCK = "UPDATE account SET used = used + 1 RETURNING used"
LAST = "SELECT coalesce(max(number), 0) FROM invoice"
UNPREPARED = {  # the options that each driver needs behind PgBouncer
    "psycopg": {"prepare_threshold": None},
    "psycopg2": {},
    "asyncpg": {
        "statement_cache_size": 0,
        "prepared_statement_cache_size": 0,
        "prepared_statement_name_func": lambda: uuid4().hex,
    },
}


def url(scheme="postgresql"):
    return f"{scheme}://postgres@{os.environ['ADDRESS']}/postgres"


def hold_file():
    """Return the file that exists while the test holds this host's transactions open."""
    return Path(os.environ["SHARED"], f"holding {os.environ['HOST']}")


def hold(moment):
    if hold_file().exists():
        record(f"held {moment}")
        while hold_file().exists():
            yield INTERVAL


def work(moment):
    """Take some time. If the test has asked for it, also wait until the test lets go."""
    yield WORK
    try:
        Path(os.environ["SHARED"], moment).rename(hold_file())
    except FileNotFoundError:
        return
    yield from hold(moment)


# The two transactions yield statements and seconds to wait, so that each library can run them.


def invoice(token, locks):
    began = time.time()
    if locks:
        yield LOCK
    number = (yield LAST) + 1
    yield from work("after the read")
    yield f"INSERT INTO invoice VALUES ({number}, {token}, to_timestamp({began})) RETURNING 1"
    yield from work("after the write")
    return number


def visit(number):
    yield f"INSERT INTO visit VALUES ({number}) RETURNING 1"
    yield from hold("in a request")


@dataclass
class Blocking:
    """A library that a ``Leader`` uses. Its ``transaction`` gives a function that runs SQL."""

    locks: bool = True

    def open(self):
        """Set the library up."""

    def election(self):
        return election.in_database("billing", url(), ttl=TTL)

    def run(self, steps):
        with self.transaction() as scalar:
            result = None
            while True:
                try:
                    step = steps.send(result)
                except StopIteration as end:
                    return end.value
                result = scalar(step) if isinstance(step, str) else time.sleep(step)

    def child(self):
        class Billing(Leader, election=self.election(), every=INTERVAL):
            def handle_tick(self, state):
                token = election.lease().token
                record("invoice", style().run(invoice(token, style().locks)), token=token)

        return Billing


class Psycopg(Blocking):
    @contextmanager
    def transaction(self):
        with psycopg.connect(url(), prepare_threshold=None) as connection:
            election.fence(connection)
            yield lambda sql: connection.execute(sql).fetchone()[0]


@dataclass
class Engine(Blocking):
    driver: str = "psycopg"
    isolation: str = "READ COMMITTED"

    def open(self):
        self.engine = create_engine(
            url(f"postgresql+{self.driver}"),
            isolation_level=self.isolation,
            connect_args=UNPREPARED[self.driver],
        )

    @contextmanager
    def transaction(self):
        with Session(self.engine) as session, session.begin():
            yield lambda sql: session.scalar(text(sql))


@dataclass
class Django(Blocking):
    is_atomic: bool = True

    def open(self):
        import django
        from django.conf import settings

        host, port = os.environ["ADDRESS"].split(":")
        default = {"ENGINE": "django.db.backends.postgresql", "HOST": host, "PORT": port}
        default |= {"NAME": "postgres", "USER": "postgres", "CONN_MAX_AGE": None}
        settings.configure(DATABASES={"default": default}, INSTALLED_APPS=["otpy.django"])
        django.setup()

    def election(self):
        from otpy.django import DatabaseElection

        return DatabaseElection("billing", ttl=TTL)

    @contextmanager
    def transaction(self):
        from django.db import connection, transaction

        def scalar(sql):
            with connection.cursor() as cursor:
                cursor.execute(sql)
                return cursor.fetchone()[0]

        with transaction.atomic() if self.is_atomic else nullcontext():
            yield scalar


@dataclass
class AsyncEngine:
    """An async engine, which a ``Task`` under ``election=`` uses from tasks of asyncio."""

    driver: str

    def open(self):
        address = url(f"postgresql+{self.driver}")
        self.engine = create_async_engine(address, connect_args=UNPREPARED[self.driver])

    def run(self, steps):
        return process.await_coroutine(self.run_async(steps))

    async def run_async(self, steps):
        async with self.engine.begin() as connection:
            result = None
            while True:
                try:
                    step = steps.send(result)
                except StopIteration as end:
                    return end.value
                is_sql = isinstance(step, str)
                result = await (connection.scalar(text(step)) if is_sql else asyncio.sleep(step))

    async def bill(self):
        token = election.lease().token
        while True:
            number = await asyncio.create_task(self.run_async(invoice(token, locks=True)))
            record("invoice", number, token=token)

    def child(self):
        billing = election.in_database("billing", url(), ttl=TTL)
        return supervisor.child_spec((Task, self.bill), election=billing, restart="permanent")


STYLES = {
    "sqlalchemy": Engine(locks=False),
    "row_lock": Engine(),
    "repeatable_read": Engine(isolation="REPEATABLE READ"),
    "psycopg2": Engine(driver="psycopg2"),
    "async_psycopg": AsyncEngine("psycopg"),
    "asyncpg": AsyncEngine("asyncpg"),
    "django_autocommit": Django(locks=False, is_atomic=False),
    "django_atomic": Django(),
    "plain_psycopg": Psycopg(),
}


def style():
    return STYLES[os.environ["STYLE"]]


def request(number):
    style().run(visit(number))


def children():
    style().open()
    return [style().child()]


def children_without_sweep():
    postgres.sweep = lambda ask, mark, until: mark
    return children()
