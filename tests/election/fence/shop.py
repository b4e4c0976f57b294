"""A database with invoices, and leaders that run the functions of a test."""

import itertools
from contextlib import ExitStack

import psycopg
import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.util import greenlet_spawn

from otpy import GenServer, Leader, Reply, election, gen_server, process
from otpy.testing import eventually

INSERT = "INSERT INTO invoice VALUES (1)"
TTL = 300  # seconds, so that a term ends only when a test ends it
NUMBERS = itertools.count()


class Clerk(GenServer):
    """Runs the function of each call, and replies with its result or exception."""

    def handle_call(self, function, from_, state):
        try:
            return Reply(function())
        except Exception as error:  # noqa: BLE001 - the caller raises it
            return Reply(error)


class Job(Leader, Clerk):
    def elected(self, state, lease):
        process.put("leads", True)

    def surrendered(self, state):
        process.put("leads", False)


class AsyncClerk(Clerk):
    """Runs its functions as ``AsyncEngine`` does, so that they can use its ``sync_engine``."""

    async def handle_call(self, function, from_, state):
        return await greenlet_spawn(super().handle_call, function, from_, state)


class AsyncJob(Job, AsyncClerk):
    pass


def inside(server, function, *args):
    """Return the result of a function in a ``Clerk``, or raise its exception."""
    result = gen_server.call(server, lambda: function(*args), 60)
    if isinstance(result, Exception):
        raise result
    return result


def leads(candidate):
    return inside(candidate, process.get, "leads")


def turn_off_watches(monkeypatch):
    """Keep a leader from noticing that the test has expired its row, and from taking it again."""
    monkeypatch.setattr(election.Postgres, "watch", lambda *_: None)


def write(engine):
    with engine.begin() as connection:
        connection.execute(text(INSERT))


class Shop:
    def __init__(self, server):
        self.server = server
        self.name = f"billing {next(NUMBERS)}"
        self.job = Job
        self.cleanup = ExitStack()
        server.sql("DROP TABLE IF EXISTS invoice; CREATE TABLE invoice (number int)")
        server.sql("GRANT ALL ON invoice TO PUBLIC")

    def close(self):
        self.cleanup.close()
        self.end_transactions()

    def end_transactions(self):
        self.server.sql(
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity "
            "WHERE state LIKE 'idle in%' OR wait_event = 'PgSleep'"
        )

    def invoices(self):
        return self.server.sql("SELECT count(*) FROM invoice")[0][0]

    def marks(self):
        return self.server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'")[0][0]

    def engine(self, driver="psycopg", url=None, insists=False, **options):
        """Return an engine. One with an async driver works only inside this shop's servers."""
        pytest.importorskip(driver.removesuffix("_async"))
        url = (url or self.server.url()).replace("postgresql", f"postgresql+{driver}")
        engine = (create_async_engine if "async" in driver else create_engine)(url, **options)
        if insists:
            election.fence(engine)
        if "async" not in driver:
            self.cleanup.callback(engine.dispose)
            return engine
        self.job = AsyncJob
        self.cleanup.callback(lambda: process.await_coroutine(engine.dispose()))
        return engine.sync_engine

    def connection(self, url=None, **options):
        return self.closing(psycopg.connect(url or self.server.url(), **options))

    def closing(self, connection):
        self.cleanup.callback(connection.close)
        return connection

    def election(self, url=None, name=None, **options):
        return election.in_database(name or self.name, url or self.server.url(), TTL, **options)

    def candidate(self, chosen=None, job=None):
        cls = type("Billing", (job or self.job,), {}, election=chosen or self.election())
        pid = gen_server.start(cls, None)
        self.cleanup.callback(process.exit, pid, "kill")
        return pid

    def stranger(self):
        """Return a server that takes part in no election."""
        pid = gen_server.start(AsyncClerk if issubclass(self.job, AsyncClerk) else Clerk, None)
        self.cleanup.callback(process.exit, pid, "kill")
        return pid

    def leader(self, chosen=None, job=None):
        pid = self.candidate(chosen, job)
        eventually(lambda: leads(pid))
        return pid

    def expire(self, schema="public", **options):
        """End the lease, but let its leader believe in it, as after its clock has stood still."""
        statement = f"UPDATE {schema}.otpy_elections SET until = 'epoch' WHERE name = %s"
        self.server.sql(statement, self.name, **options)

    def successor(self):
        self.expire()
        return self.leader()
