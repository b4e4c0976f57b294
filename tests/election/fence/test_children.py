"""Which code is fenced: each kind of child, its helpers, and the ends of a term."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import psycopg
import pykka
import pytest
from sqlalchemy import NullPool, create_engine, text

from otpy import (
    GenServer,
    Ok,
    StoreRefused,
    Supervisor,
    Task,
    aio,
    election,
    gen_server,
    pool,
    process,
    pykka_child,
    self_pid,
    supervisor,
    task,
)
from otpy.election import LeaseLost
from otpy.election.store import Acquired
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, Clerk, Job, inside, leads, write
from tests.helpers.waiting import until


def new_engine(url):
    return create_engine(url.replace("postgresql", "postgresql+psycopg"), poolclass=NullPool)


def hold(url):
    """Write an invoice, and wait in the database until the connection is ended."""
    engine = new_engine(url)
    try:
        with engine.begin() as connection:
            connection.execute(text(INSERT))
            connection.execute(text("SELECT pg_sleep(60)"))
    finally:  # elsewhere, the loss of the term would interrupt this
        if isinstance(sys.exception(), LeaseLost):
            with psycopg.connect(url) as unfenced:
                unfenced.execute("INSERT INTO invoice VALUES (-1)")


async def hold_on_a_thread(url):
    await asyncio.create_task(asyncio.to_thread(hold, url))


async def hold_async_connection(url):
    async with await psycopg.AsyncConnection.connect(url) as connection:
        await aio.election.fence(connection)
        await aio.blocking(hold, url)


class Server(GenServer, every=3600):
    def init(self, url):
        return Ok(url)

    def handle_tick(self, url):
        process.blocking(hold, url)


class Green(Server, green=True):
    pass


class Trapping(Server):
    def init(self, url):
        process.flag(trap_exit=True)
        return Ok(url)


class Isolated(Server, isolated=True):
    pass


class IsolatedAsync(Server, isolated=True):
    async def handle_tick(self, url):
        await hold_async_connection(url)


class IsolatedTask(Task, isolated=True):
    @classmethod
    def run(cls, url):
        hold(url)


def hold_in_an_executor(url):
    with ThreadPoolExecutor() as threads:
        threads.submit(hold, url)


async def hold_in_the_loops_executor(url):
    await asyncio.get_running_loop().run_in_executor(None, hold, url)


def hold_in_a_thread(url):
    def run():
        with suppress(LeaseLost):
            hold(url)

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()


class Tree(Supervisor):
    def init(self, url):
        return supervisor.init([(Server, url)])


class Actor(pykka.ThreadingActor):
    def __init__(self, url):
        super().__init__()
        self.actor_ref.tell(url)

    def on_receive(self, url):
        hold(url)


CHILDREN = {
    **{
        cls.__name__: lambda url, cls=cls: (cls, url)
        for cls in (Server, Green, Trapping, Isolated, IsolatedAsync, IsolatedTask, Tree)
    },
    "task": lambda url: (Task, partial(hold, url)),
    "coroutine": lambda url: (Task, partial(hold_on_a_thread, url)),
    "executor": lambda url: (Task, partial(hold_in_an_executor, url)),
    "run_in_executor": lambda url: (Task, partial(hold_in_the_loops_executor, url)),
    "thread": lambda url: (Task, partial(hold_in_a_thread, url)),
    "pool": lambda url: pool.child_spec(Server, url, size=1),
    "pykka": lambda url: pykka_child(Actor, url),
}
SLEEPERS = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"


@pytest.mark.parametrize("kind", CHILDREN)
def test_the_successor_ends_the_transaction_of_each_kind_of_child(shop, node, kind):
    child = supervisor.child_spec(CHILDREN[kind](shop.server.url()), election=shop.election())
    tree = supervisor.start_link([child])
    until(lambda: shop.server.sql(SLEEPERS))
    shop.expire()
    # One node may not run another class in this election, so the test takes the row itself.
    successor = shop.election().store("successor", node.clock.boottime)
    assert isinstance(successor.acquire(None, 60), Acquired)
    assert not shop.server.sql(SLEEPERS)
    if kind not in ("Isolated", "IsolatedAsync", "IsolatedTask"):  # these may be killed
        until(lambda: shop.server.sql("SELECT number FROM invoice") == [(-1,)])
    supervisor.stop(tree)


def attempt(url):
    try:
        write(new_engine(url))
    except LeaseLost:
        return "refused"
    return "written"


def test_an_isolated_task_gets_the_error(shop):
    def in_isolated_task():
        return task.await_(task.async_(attempt, shop.server.url(), isolated=True), 60)

    old = shop.leader()
    shop.successor()
    assert inside(old, in_isolated_task) == "refused"
    assert in_isolated_task() == "written"


def insist_and_attempt(url):
    try:
        return attempt(url)
    except StoreRefused:
        return "cannot be fenced"


def test_isolated_code_insists_where_its_parent_does(shop):
    shop.server.sql("CREATE DATABASE isolated")
    url = shop.server.url(database="isolated")
    shop.engine(url=url, insists=True)
    run = partial(task.async_, insist_and_attempt, url, isolated=True)
    assert inside(shop.leader(), lambda: task.await_(run(), 60)) == "cannot be fenced"


def test_an_unlinked_process_another_server_and_a_follower_are_not_fenced(shop):
    url = shop.server.url()
    old, clerk = shop.leader(), gen_server.start(Clerk, None)
    shop.successor()
    me = self_pid()
    inside(old, process.spawn, lambda: process.send(me, attempt(url)))
    assert process.receive(str, timeout=60) == "written"
    assert inside(old, inside, clerk, attempt, url) == "written"
    assert inside(old, attempt, url) == "refused"
    assert not leads(old)
    assert inside(old, attempt, url) == "written"
    gen_server.stop(clerk)


@pytest.mark.parametrize("end", [gen_server.stop, election.resign])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_surrendered_may_write_until_there_is_a_successor(shop, end, is_replaced):
    me, url = self_pid(), shop.server.url()

    class Billing(Job):
        def surrendered(self, state):
            process.send(me, [attempt(url), task.await_(task.async_(attempt, url), 60)])

    old = shop.leader(job=Billing)
    if is_replaced:
        shop.successor()
    end(old)
    assert process.receive(list, timeout=60) == ["refused" if is_replaced else "written"] * 2


def test_a_tick_may_finish_after_it_has_resigned(shop):
    def resign_first():
        election.resign()
        eventually(lambda: not election.lease().valid())
        return attempt(shop.server.url())

    assert inside(shop.leader(), resign_first) == "written"


@pytest.mark.parametrize("isolated", [False, True])
def test_an_elected_child_may_write_when_it_is_stopped(shop, isolated):
    chosen = shop.election()
    cls = IsolatedClosing if isolated else Closing
    tree = supervisor.start_link([supervisor.child_spec((cls, shop.server.url()), election=chosen)])
    election.call(chosen, int, 60)
    supervisor.stop(tree)
    assert shop.invoices() == 1


class Closing(Clerk, shutdown=60):
    def init(self, url):
        process.flag(trap_exit=True)
        return Ok(url)

    def terminate(self, reason, url):
        attempt(url)


class IsolatedClosing(Closing, isolated=True):
    pass


@pytest.mark.otpy_leaves_processes
def test_once_is_exempt(shop, caplog):
    engine, marks = shop.engine(), []

    def migrate():
        with engine.begin() as connection:
            shared = "SELECT count(*) FROM pg_locks WHERE mode = 'ShareLock'"
            marks.append(connection.scalar(text(shared)))

    supervisor.start_link([election.once(shop.election(), migrate)])
    assert marks == [0]
    assert "fence" not in caplog.text
