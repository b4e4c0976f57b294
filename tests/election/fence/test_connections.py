"""The fence on plain connections, where the user calls it in each transaction."""

import threading

import psycopg
import pytest
from psycopg.rows import dict_row

from otpy import BadArgument, WouldBlockLoop, aio, election, gen_server, process
from otpy.election import LeaseLost
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, Job, inside


@pytest.fixture(params=["psycopg", "psycopg2"])
def connection(request, shop):
    return shop.closing(pytest.importorskip(request.param).connect(shop.server.url()))


def test_only_a_term_marks_a_transaction_and_its_successor_ends_that(shop, connection):
    old = shop.leader()
    election.fence(connection)
    assert connection.info.transaction_status == psycopg.pq.TransactionStatus.IDLE
    inside(old, election.fence, connection)
    connection.cursor().execute(INSERT)
    shop.successor()
    with pytest.raises(connection.OperationalError):
        connection.commit()
    assert shop.invoices() == 0


def test_a_former_leader_that_ignores_the_error_cannot_go_on(shop, connection):
    def insist():
        for _ in range(2):  # the database refuses the first, and the node the second
            with pytest.raises(LeaseLost):
                election.fence(connection)
            with pytest.raises(connection.InternalError, match="aborted"):
                connection.cursor().execute(INSERT)
            connection.commit()

    old = shop.leader()
    shop.successor()
    inside(old, insist)
    assert shop.invoices() == 0


@pytest.mark.parametrize("node_knows", [True, False])
def test_the_crash_report_says_that_the_term_was_over(shop, caplog, node_knows):
    is_marked = threading.Event()

    class Billing(Job):
        def handle_cast(self, connection, state):
            election.fence(connection)
            is_marked.set()
            process.receive(str)
            if node_knows:
                with pytest.raises(LeaseLost):
                    election.fence(shop.connection())
            connection.commit()

    old = shop.leader(job=Billing)
    gen_server.cast(old, shop.connection())
    eventually(is_marked.is_set)
    shop.successor()
    process.send(old, "go on")
    eventually(lambda: f"Its term in '{shop.name}' was over" in caplog.text)
    assert ("another process may lead" in caplog.text) == node_knows


def test_autocommit_needs_a_transaction(shop):
    leader = shop.leader()
    connection = shop.connection(autocommit=True, row_factory=dict_row)
    with pytest.raises(BadArgument, match=r"connection\.transaction\(\)"):
        inside(leader, election.fence, connection)
    with connection.transaction():
        inside(leader, election.fence, connection)
        assert shop.marks() == 1


def test_two_phases_are_refused(shop):
    connection = shop.connection()
    connection.tpc_begin("one")
    with pytest.raises(BadArgument, match=r"two-phase.*token"):
        inside(shop.leader(), election.fence, connection)


def test_an_async_connection_is_awaited(shop):
    async def write():
        async with await psycopg.AsyncConnection.connect(shop.server.url()) as connection:
            with pytest.raises(WouldBlockLoop, match=r"await aio\.election\.fence"):
                election.fence(connection)
            await aio.election.fence(connection)
            await connection.execute(INSERT)

    old = shop.leader()
    inside(old, process.await_coroutine, write())
    shop.successor()
    with pytest.raises(LeaseLost):
        inside(old, process.await_coroutine, write())
    assert shop.invoices() == 1


def test_an_old_snapshot_does_not_hide_that_the_lease_was_given_back(shop, monkeypatch):
    """The term ends after the node's first check, and the snapshot still shows its lease."""
    old = shop.leader()
    connection = shop.connection()
    connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
    connection.execute(INSERT)
    cursor = connection.cursor

    def lose_the_term_first():
        shop.expire()
        with pytest.raises(LeaseLost):
            election.fence(shop.connection())
        return cursor()

    monkeypatch.setattr(connection, "cursor", lose_the_term_first)
    with pytest.raises(LeaseLost):
        inside(old, election.fence, connection)
    connection.commit()
    assert shop.invoices() == 0


def test_a_block_that_would_commit_nothing_is_refused(shop):
    connection = shop.connection()

    def bill(fence_first):
        if fence_first:
            election.fence(connection)
        with connection.transaction():
            election.fence(connection)
            connection.execute(INSERT)

    leader = shop.leader()
    with pytest.raises(BadArgument, match="only a savepoint"):
        inside(leader, bill, True)
    connection.rollback()
    inside(leader, bill, False)
    connection.execute("SELECT 1")
    with connection.transaction():  # a later user of the connection may want a savepoint
        pass
    assert shop.invoices() == 1
