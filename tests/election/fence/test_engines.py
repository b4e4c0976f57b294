"""The fence on engines of SQLAlchemy, with each driver."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from sqlalchemy import exc, text

from otpy import BadArgument, StoreRefused, election, process
from otpy._runtime._current import current
from otpy.election import LeaseLost
from otpy.election._messages import CheckHolder
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, inside, leads, write
from tests.helpers.waiting import until


@pytest.fixture(params=["psycopg", "psycopg2", "psycopg_async", "asyncpg", "pg8000"])
def driver(request):
    return request.param


class Session:
    """A connection that a server keeps between its callbacks."""

    def __init__(self, server, engine):
        self.server = server
        self.connection = inside(server, engine.connect)

    def send(self, *statements):
        for statement in statements:
            result = inside(self.server, self.connection.execute, text(statement))
        return result.scalar() if result.returns_rows else None

    def commit(self):
        inside(self.server, self.connection.commit)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        inside(self.server, self.connection.close)


@pytest.mark.parametrize("level", ["READ COMMITTED", "SERIALIZABLE", "AUTOCOMMIT"])
def test_a_former_leader_is_refused_although_it_believes_in_its_lease(shop, driver, level):
    engine = shop.engine(driver, isolation_level=level)
    old = shop.leader()
    inside(old, write, engine)
    new = shop.successor()
    assert inside(old, lambda: election.lease().valid())
    with pytest.raises(LeaseLost, match=f"term in '{shop.name}' is over.*no action.*ttl=.*own URL"):
        inside(old, write, engine)
    assert not leads(old)
    inside(new, write, engine)
    assert (shop.invoices(), shop.marks()) == (2, 0)


@pytest.mark.parametrize("goes_on", [Session.commit, lambda one: one.send(INSERT)])
def test_the_successor_ends_an_open_transaction_and_its_locks(shop, driver, goes_on):
    engine = shop.engine(driver)
    with Session(shop.leader(), engine) as session:
        session.send("LOCK invoice", INSERT)
        new = shop.successor()
        shop.server.sql("BEGIN; LOCK invoice NOWAIT; COMMIT")
        with pytest.raises(LeaseLost, match="its connection has been ended"):
            goes_on(session)
    inside(new, write, engine)
    assert shop.invoices() == 1


def test_a_broken_connection_in_a_lasting_term_is_not_blamed_on_the_lease(shop, driver):
    engine = shop.engine(driver)
    with Session(shop.leader(), engine) as session:
        session.send(INSERT)
        shop.end_transactions()
        with pytest.raises(exc.DBAPIError):
            session.commit()
    assert leads(session.server)


def test_a_refused_commit_leaves_nothing_for_the_next_user_of_the_connection(shop, driver):
    engine = shop.engine(driver, pool_size=1)
    old = shop.leader()

    def outlast_the_lease():
        with engine.connect() as connection:
            connection.execute(text(INSERT))
            shop.expire()
            with pytest.raises(LeaseLost):
                write(engine)
            with pytest.raises(LeaseLost):
                connection.commit()
            return shop.marks()

    assert inside(old, outlast_the_lease) == 0
    assert shop.invoices() == 0


def test_a_call_of_fence_may_come_late_and_twice(shop, driver):
    engine = shop.engine(driver)
    with Session(shop.leader(), engine) as session:
        session.send(INSERT)
        assert shop.marks() == 1
        election.fence(engine)
        election.fence(engine.execution_options(logging_token="copy"))
        session.send(INSERT)
        assert shop.marks() == 1
        session.commit()
    assert shop.invoices() == 2


def begun_before_the_term(shop, engine, *statements):
    shop.leader()
    session = Session(shop.candidate(), engine)
    session.send(*statements)
    assert shop.marks() == 0
    shop.expire()
    process.send(inside(session.server, lambda: current().server.elector), CheckHolder())
    eventually(lambda: leads(session.server))
    return session


@pytest.mark.parametrize("later", [[], [INSERT], [INSERT, "ROLLBACK TO early", INSERT]], ids=len)
def test_a_transaction_from_before_the_term_is_fenced(shop, driver, later):
    with begun_before_the_term(shop, shop.engine(driver), INSERT, "SAVEPOINT early") as session:
        if later:
            session.send(*later)
            assert shop.marks() == 1
        shop.successor()
        with pytest.raises(LeaseLost):
            session.commit()
    assert shop.invoices() == 0


def test_a_snapshot_from_before_the_term_is_refused(shop):
    engine = shop.engine(isolation_level="REPEATABLE READ")
    session = begun_before_the_term(shop, engine, "SELECT count(*) FROM invoice")
    with session, pytest.raises(StoreRefused, match="begin each transaction during the term"):
        session.send(INSERT)


@pytest.mark.parametrize(
    "first",
    [
        ["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"],
        ["/* report */ SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"],
        ["-- report\nSET LOCAL lock_timeout = 0", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE;"],
        ["SAVEPOINT one", "SELECT 1", "ROLLBACK TO one"],
        ["SELECT 1", "COMMIT AND CHAIN"],
    ],
    ids=lambda first: first[0][:9] + first[-1][:16],
)
def test_control_statements_work_and_lose_no_mark(shop, driver, first):
    engine = shop.engine(driver)
    with Session(shop.leader(), engine) as session:
        session.send(*first, INSERT)
        assert shop.marks() == 1
        session.commit()
    assert shop.invoices() == 1


def test_a_statement_after_a_commit_in_sql_is_marked(shop, driver):
    engine = shop.engine(driver)
    with Session(shop.leader(), engine) as session:
        marks = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"
        assert session.send(INSERT, "COMMIT", marks) == 1


def test_autocommit_keeps_its_meaning(shop, driver, caplog):
    caplog.set_level("INFO")
    engine = shop.engine(driver, isolation_level="AUTOCOMMIT")
    with Session(shop.leader(), engine) as session:
        with pytest.raises(exc.DBAPIError, match="division by zero"):
            session.send("SELECT 1 / 0")
        session.send(INSERT, "VACUUM invoice", "CREATE INDEX CONCURRENTLY ON invoice (number)")
        session.send("BEGIN", INSERT)
        assert (shop.invoices(), shop.marks()) == (1, 1)
        session.send("ROLLBACK")
        shop.successor()
        with pytest.raises(LeaseLost):
            session.send("VACUUM invoice")
    assert "VACUUM cannot run in a transaction" in caplog.text


def test_a_procedure_that_commits_runs_after_a_check_of_the_lease(shop, driver):
    body = f"BEGIN {INSERT}; COMMIT; END"
    shop.server.sql(f"CREATE OR REPLACE PROCEDURE bill() LANGUAGE plpgsql AS '{body}'")
    engine = shop.engine(driver, isolation_level="AUTOCOMMIT")
    with Session(shop.leader(), engine) as session:
        session.send("CALL bill()")
        shop.successor()
        with pytest.raises(LeaseLost):
            session.send("CALL bill()")
    assert shop.invoices() == 1


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE", "READ COMMITTED"])
def test_a_leader_sees_what_was_committed_while_it_waited_for_a_table(shop, level):
    engine, other = shop.engine(isolation_level=level), shop.connection()
    other.execute(INSERT)
    with Session(shop.leader(), engine) as session, ThreadPoolExecutor() as threads:
        count = threads.submit(session.send, "LOCK invoice", "SELECT count(*) FROM invoice")
        until(lambda: shop.server.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        # Where the snapshot does not matter, a successor can end even this first statement.
        assert shop.marks() == (level == "READ COMMITTED")
        other.commit()
        assert count.result(60) == 1
        assert shop.marks() == 1


def test_a_former_leader_may_release_the_locks_of_its_session(shop, driver):
    engine = shop.engine(driver, isolation_level="AUTOCOMMIT")
    with Session(shop.leader(), engine) as session:
        session.send("SELECT pg_advisory_lock(hashtext('report'))::text")
        shop.successor()
        with pytest.raises(LeaseLost):
            session.send(INSERT)
        assert session.send("SELECT pg_advisory_unlock(hashtext('report')) AS is_released")
        assert shop.marks() == 0


def test_an_unknown_driver_is_refused_only_in_the_database_of_the_election(shop):
    shop.server.sql("CREATE DATABASE unknown")
    here, other = shop.engine(), shop.engine(url=shop.server.url(database="unknown"))
    here.dialect.driver = other.dialect.driver = "unknown"
    with Session(shop.leader(), other) as session:
        assert session.send("SELECT 7") == 7
    with pytest.raises(BadArgument, match=r"not with postgresql\+unknown"):
        inside(session.server, write, here)


def test_two_phases_are_refused_only_in_a_term(shop):
    engine = shop.engine()

    def write_in_two_phases():
        with engine.connect() as connection, connection.begin_twophase() as transaction:
            connection.execute(text(INSERT))
            transaction.prepare()

    leader = shop.leader()
    with pytest.raises(BadArgument, match=r"two-phase.*token"):
        inside(leader, write_in_two_phases)
    with Session(leader, engine) as session, pytest.raises(BadArgument, match="two-phase"):
        session.send(INSERT, "PREPARE TRANSACTION 'one'")
    write_in_two_phases()
    assert shop.invoices() == 1
