"""The fence tells two terms of one candidate apart, although both have the same name and pid."""

import asyncio
import sqlite3
import time
from contextlib import closing
from functools import partial

import pytest

from otpy import Postgres, election, gen_server, process, self_pid
from otpy.election import LeaseLost
from otpy.election._fence import sweep
from tests.election.fence.shop import INSERT, TTL, AsyncJob, inside


@pytest.fixture(params=[pytest.param("sqlite", marks=pytest.mark.always), "postgres"])
def database(request, node, tmp_path):
    """An election, and a connection to its database."""
    if request.param == "postgres":
        shop = request.getfixturevalue("shop")
        yield shop.election(), shop.connection()
    else:
        path = tmp_path / "shop.db"
        with closing(sqlite3.connect(path, check_same_thread=False)) as connection:
            yield election.in_database("billing", path, TTL), connection


def test_a_task_of_the_first_term_is_refused_during_the_second(database):
    chosen, connection = database
    test, is_elected_again = self_pid(), asyncio.Event()

    class Billing(AsyncJob, election=chosen):
        def elected(self, state, lease):
            process.send(test, "elected")

        async def handle_cast(self, request, state):
            self.task = asyncio.create_task(linger())

    async def attempt():
        try:
            await asyncio.to_thread(election.fence, connection)
        except LeaseLost:
            return "refused"
        finally:
            connection.rollback()
        return "admitted"

    async def linger():
        process.send(test, await attempt())
        await is_elected_again.wait()
        process.send(test, await attempt())

    hear = partial(process.receive, str, timeout=60)
    leader = gen_server.start_link(Billing, None)
    assert hear() == "elected"
    gen_server.cast(leader, "start a task")
    assert hear() == "admitted"
    election.resign(leader)
    assert hear() == "elected"
    inside(leader, is_elected_again.set)
    assert hear() == "refused"
    gen_server.cast(leader, "start a task")
    assert [hear(), hear()] == ["admitted", "admitted"]
    gen_server.stop(leader)


def test_postgres_refuses_a_term_whose_candidate_holds_the_row_with_a_later_token(shop):
    """The node still believes in the earlier term, so only the database can refuse it."""
    leader, connection = shop.leader(), shop.connection()
    next_term = "UPDATE otpy_elections SET token = token + 1 WHERE name = %s"
    shop.server.sql(next_term, shop.name)
    with pytest.raises(LeaseLost):
        inside(leader, election.fence, connection)
    with pytest.raises(connection.InternalError, match="aborted"):
        connection.execute(INSERT)


def test_a_late_sweep_spares_the_next_term_of_its_own_candidate(shop):
    chosen, connection = Postgres(shop.name, shop.server.url(), TTL), shop.connection()
    late, prompt = (chosen.store("ann", time.monotonic) for _ in range(2))
    delays = [sweep.LIST]

    def ask(really_ask, statements, *args, **values):
        if statements in delays:
            delays.clear()
            shop.expire()
            assert prompt.acquire(None, 60).session is not None
            connection.execute("SELECT pg_advisory_xact_lock_shared(%s)", [values["lock"]])
        return really_ask(statements, *args, **values)

    late.table.ask = partial(ask, late.table.ask)
    assert late.acquire(None, 60).session is None
    assert (delays, shop.marks()) == ([], 1)
