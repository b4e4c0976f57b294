"""The warning for a fence that comes before psycopg's ``transaction()`` block."""

import asyncio
import threading

import psycopg
import pytest

from otpy import Task, aio, election, process, supervisor
from otpy.election._fence import savepoints
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, inside


def warnings(caplog):
    return [one for one in caplog.messages if "was only a savepoint" in one]


def await_check(node):
    """Wait until the node's timers have passed the next check of each watched transaction."""
    passed = threading.Event()
    node.timers.call_later(savepoints.CHECK_INTERVAL * 2, passed.set)
    assert passed.wait(30)


def fence_too_early(connection):
    election.fence(connection)
    with connection.transaction():
        connection.execute(INSERT)


@pytest.mark.parametrize("ending", ["kept", "closed", "dropped"])
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_callback_that_returns_without_a_commit_is_named(shop, caplog, ending):
    kept = []

    def bill():
        connection = psycopg.connect(shop.server.url())
        fence_too_early(connection)
        if ending == "closed":
            connection.close()
        elif ending == "kept":
            kept.append(shop.closing(connection))

    inside(shop.leader(), bill)
    (text,) = eventually(lambda: warnings(caplog))
    assert "Billing has called election.fence(connection) before" in text
    assert shop.invoices() == 0


def test_a_task_that_returns_without_a_commit_is_named(shop, caplog, start_supervised):
    connection = shop.connection()
    child = (Task, lambda: fence_too_early(connection))
    start_supervised(supervisor.child_spec(child, election=shop.election(), restart="transient"))
    eventually(lambda: warnings(caplog))


def test_a_coroutine_that_returns_without_a_commit_is_named(shop, caplog):
    async def bill():
        connection = await psycopg.AsyncConnection.connect(shop.server.url())
        await aio.election.fence(connection)
        async with connection.transaction():
            await connection.execute(INSERT)
        await connection.close()

    inside(shop.leader(), process.await_coroutine, bill())
    eventually(lambda: warnings(caplog))


def inside_the_block(connection):
    with connection.transaction():
        election.fence(connection)
        with connection.transaction():
            connection.execute(INSERT)


def with_commit(connection):
    fence_too_early(connection)
    connection.commit()
    connection.execute("SELECT 1")


def with_rollback(connection):
    fence_too_early(connection)
    connection.rollback()


def with_commit_as_sql(connection):
    fence_too_early(connection)
    connection.execute("COMMIT")


def in_a_block_of_the_connection(connection):
    with connection:
        fence_too_early(connection)


def batch_for_a_later_callback(connection):
    election.fence(connection)
    connection.execute(INSERT)


def test_correct_programs_get_no_warning(shop, node, caplog):
    leader = shop.leader()
    for program in (
        inside_the_block,
        with_commit,
        with_rollback,
        with_commit_as_sql,
        in_a_block_of_the_connection,
        batch_for_a_later_callback,
    ):
        inside(leader, program, shop.connection())
    await_check(node)
    assert warnings(caplog) == []
    assert shop.invoices() == 4


def test_a_long_callback_may_commit_at_its_end(shop, node, caplog):
    def bill(connection):
        fence_too_early(connection)
        await_check(node)
        connection.commit()
        assert not {*savepoints.METHODS} & {*vars(connection)}

    inside(shop.leader(), bill, shop.connection())
    assert warnings(caplog) == []


def test_an_asyncio_task_may_commit_after_its_callback_has_returned(
    shop, node, caplog, start_supervised
):
    has_written, may_commit = threading.Event(), threading.Event()

    async def bill():
        async with await psycopg.AsyncConnection.connect(shop.server.url()) as connection:
            await aio.election.fence(connection)
            async with connection.transaction():
                await connection.execute(INSERT)
            has_written.set()
            await asyncio.to_thread(may_commit.wait)

    class Billing(election.Leader, election=shop.election()):
        async def elected(self, state, lease):
            self.work = asyncio.create_task(bill())

    start_supervised(Billing)
    eventually(has_written.is_set)
    await_check(node)
    may_commit.set()
    eventually(shop.invoices)
    assert warnings(caplog) == []


def test_a_later_user_of_the_connection_is_not_watched(shop, node, caplog):
    connection = shop.connection()
    inside(shop.leader(), election.fence, connection)
    connection.commit()
    connection.execute(INSERT)
    with connection.transaction():
        await_check(node)
    assert warnings(caplog) == []


def test_a_method_that_the_user_has_replaced_stays(shop):
    connection = shop.connection()
    connection.commit = own = lambda: None
    inside(shop.leader(), fence_too_early, connection)
    assert connection.commit is own
