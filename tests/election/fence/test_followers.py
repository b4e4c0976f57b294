"""A former leader may write only in calls, casts and its last words."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from sqlalchemy import text
from sqlalchemy.util import greenlet_spawn

from otpy import NoReply, Stop, election, gen_server, process, self_pid, task
from otpy.election import LeaseLost
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, AsyncJob, Job, inside, leads, write


class Poller(Job):
    """Runs the function of any message, and the one that the test has left for its last words."""

    def handle_info(self, function, state):
        return function()

    handle_cast = handle_continue = handle_info

    def surrendered(self, state):
        process.get("last words", lambda: None)()
        super().surrendered(state)

    def terminate(self, reason, state):
        process.get("last words", lambda: None)()


class AsyncPoller(AsyncJob, Poller):
    async def handle_info(self, function, state):
        return await greenlet_spawn(function)

    handle_cast = handle_continue = handle_info

    async def surrendered(self, state):
        await greenlet_spawn(super().surrendered, state)

    async def terminate(self, reason, state):
        await greenlet_spawn(super().terminate, reason, state)


@pytest.fixture(params=["psycopg", "asyncpg"])
def engine(request, shop):
    made = shop.engine(request.param)
    shop.job = AsyncPoller if made.dialect.is_async else Poller
    return made


def replace(shop, old):
    """Elect a successor, and make the old leader a follower."""
    shop.successor()
    election.resign(old)
    assert not leads(old)


def outcome(function, *args):
    try:
        function(*args)
    except LeaseLost as error:
        return "refused" if "no longer leads" in str(error) else error
    return "done"


def unasked(server, function, *args):
    """Have a server run a function in ``handle_info``, and return its outcome."""
    me = self_pid()

    def report():
        process.send(me, [outcome(function, *args)])

    process.send(server, report)
    return process.receive(list, timeout=60)[0]


def send(engine, statement):
    with engine.begin() as connection:
        connection.execute(text(statement))


def test_a_timer_that_outlives_its_term_cannot_write(shop, engine):
    old = shop.leader()
    assert unasked(old, write, engine) == "done"
    replace(shop, old)
    assert unasked(old, write, engine) == "refused"
    assert shop.invoices() == 1


def test_a_chain_that_began_in_the_term_cannot_write(shop, engine):
    me = self_pid()

    def report():
        process.send(me, outcome(write, engine))

    def resign():
        election.resign()
        return NoReply(continue_=report)

    gen_server.cast(shop.leader(), resign)
    assert process.receive(str, timeout=60) == "refused"
    assert shop.invoices() == 0


def test_requests_reads_and_last_words_pass(shop, engine):
    old = shop.leader()
    inside(old, process.put, "last words", lambda: write(engine))
    election.resign(old)
    inside(old, process.put, "last words", lambda: None)
    assert shop.invoices() == 1
    replace(shop, old)
    inside(old, process.put, "last words", lambda: write(engine))
    assert unasked(old, send, engine, "SELECT * FROM invoice") == "done"
    inside(old, write, engine)
    gen_server.cast(old, lambda: write(engine))
    process.send(old, lambda: Stop("normal"))
    eventually(lambda: shop.invoices() == 4, 60)


def test_a_process_that_has_never_led_or_leads_again_may_write(shop, engine):
    again, follower = shop.leader(), shop.candidate()
    assert unasked(follower, write, engine) == "done"
    gen_server.stop(follower)
    first = inside(again, lambda: election.lease().token)
    election.resign(again)
    eventually(
        lambda: inside(again, lambda: process.get("leads") and election.lease().token > first)
    )
    assert unasked(again, write, engine) == "done"


@pytest.mark.parametrize("level", ["AUTOCOMMIT", "READ COMMITTED"])
def test_every_kind_of_write_is_refused(shop, level):
    shop.server.sql(f"CREATE OR REPLACE FUNCTION add_one() RETURNS void LANGUAGE sql AS '{INSERT}'")
    body = f"BEGIN COMMIT; {INSERT}; END"
    shop.server.sql(f"CREATE OR REPLACE PROCEDURE add_later() LANGUAGE plpgsql AS '{body}'")
    engine, old = shop.engine(isolation_level=level), shop.leader(job=Poller)
    replace(shop, old)
    write(engine)
    statements = [f"/* poll */ {INSERT}", "SELECT add_one()", "TRUNCATE invoice"]
    for statement in statements + ["CALL add_later()"] * (level == "AUTOCOMMIT"):
        assert unasked(old, send, engine, statement) == "refused", statement
    assert shop.invoices() == 1


def test_another_database_is_left_alone(shop):
    shop.server.sql("CREATE DATABASE of_follower")
    engine = shop.engine(url=shop.server.url(database="of_follower"))
    old = shop.leader(job=Poller)
    replace(shop, old)
    assert unasked(old, send, engine, "CREATE TABLE log AS SELECT 1") == "done"


def test_the_helpers_of_a_former_leader_cannot_write_either(shop):
    attempt = partial(outcome, write, shop.engine())
    outcomes = []

    def delegate():
        outcomes.append(task.await_(task.async_(attempt), 60))
        outcomes.append(process.await_coroutine(asyncio.to_thread(attempt)))
        with ThreadPoolExecutor() as threads:
            outcomes.append(threads.submit(attempt).result())

    old = shop.leader(job=Poller)
    replace(shop, old)
    assert unasked(old, delegate) == "done"
    assert outcomes == ["refused"] * 3
