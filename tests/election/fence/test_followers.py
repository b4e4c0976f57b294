"""A former leader that goes on writing gets one warning, and nothing is refused."""

import asyncio

import pytest
from sqlalchemy import text
from sqlalchemy.util import greenlet_spawn

from otpy import Global, NoReply, Stop, election, gen_server, process
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, AsyncJob, Job, inside, leads, write

WARNING = "but goes on writing"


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


def unasked(server, function, *args):
    """Have a server run a function in ``handle_info``, and wait for that."""
    process.send(server, lambda: function(*args))
    leads(server)


def test_a_timer_that_outlives_its_term_gets_one_warning(shop, engine, caplog):
    def poll():
        write(engine)
        process.send_after(old, poll, 0.01)

    old = shop.leader()
    unasked(old, write, engine)
    assert WARNING not in caplog.text
    replace(shop, old)
    unasked(old, poll)
    eventually(lambda: shop.invoices() > 3, 60)
    gen_server.stop(old)
    assert caplog.text.count(WARNING) == 1


def test_a_chain_that_began_in_the_term_gets_the_warning(shop, engine, caplog):
    def resign():
        election.resign()
        return NoReply(continue_=lambda: write(engine))

    gen_server.cast(shop.leader(), resign)
    eventually(lambda: shop.invoices() == 1, 60)
    assert caplog.text.count(WARNING) == 1


def test_requests_reads_and_last_words_get_no_warning(shop, engine, caplog):
    def read():
        with engine.begin() as connection:
            connection.execute(text("WITH one AS (SELECT * FROM invoice FOR UPDATE) SELECT 1"))

    old = shop.leader()
    inside(old, process.put, "last words", lambda: write(engine))
    election.resign(old)
    inside(old, process.put, "last words", lambda: None)
    assert shop.invoices() == 1
    replace(shop, old)
    inside(old, process.put, "last words", lambda: write(engine))
    unasked(old, read)
    inside(old, write, engine)
    gen_server.cast(old, lambda: write(engine))
    process.send(old, lambda: Stop("normal"))
    eventually(lambda: shop.invoices() == 4, 60)
    assert WARNING not in caplog.text


def test_a_process_that_has_never_led_or_leads_again_gets_no_warning(shop, engine, caplog):
    shop.leader()
    unasked(shop.candidate(), write, engine)
    again = shop.leader(Global(shop.name))
    election.resign(again)
    eventually(lambda: leads(again), 60)
    unasked(again, write, engine)
    assert shop.invoices() == 2
    assert WARNING not in caplog.text


@pytest.mark.parametrize(
    "statement",
    [f"/* poll */ {INSERT}", "WITH due AS (SELECT 1)\nUPDATE invoice SET number = 2"],
)
def test_a_write_need_not_begin_with_its_keyword(shop, caplog, statement):
    engine = shop.engine(isolation_level="AUTOCOMMIT")

    def send():
        with engine.connect() as connection:
            connection.execute(text(statement))

    old = shop.leader(job=Poller)
    replace(shop, old)
    unasked(old, send)
    assert WARNING in caplog.text


def test_a_write_on_a_helper_thread_gets_the_warning(shop, caplog):
    class Offloading(Job):
        async def handle_info(self, engine, state):
            await asyncio.to_thread(write, engine)

    engine = shop.engine()
    old = shop.leader(job=Offloading)
    replace(shop, old)
    process.send(old, engine)
    eventually(lambda: shop.invoices() == 1, 60)
    assert WARNING in caplog.text
