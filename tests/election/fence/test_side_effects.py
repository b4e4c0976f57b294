"""An error names the fence if the same statements work outside a term, and only then."""

import traceback
from contextlib import ExitStack

import pytest
from sqlalchemy import exc
from sqlalchemy.util import await_only

from otpy import BadArgument
from otpy.election import LeaseLost
from tests.election.fence.shop import INSERT, inside

SERIALIZABLE = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"
PROCEDURE = "CREATE OR REPLACE PROCEDURE maintain() LANGUAGE plpgsql AS 'BEGIN COMMIT; END'"
IN_TRANSACTION = [[f"{SERIALIZABLE}; SELECT 1"], ["LOCK invoice", SERIALIZABLE]]
WITH_AUTOCOMMIT = [
    ["CALL maintain()"],
    ["DO $$ BEGIN COMMIT; END $$"],
    ["BEGIN ISOLATION LEVEL SERIALIZABLE; COMMIT"],
]


def error_of(engine, statements):
    """Return the traceback with which a transaction fails, or None."""
    try:
        with engine.begin() as connection:
            for statement in statements:
                connection.exec_driver_sql(statement)
    except exc.DBAPIError as error:
        return "".join(traceback.format_exception(error, limit=0))
    return None


@pytest.mark.parametrize(
    ("driver", "level", "statements"),
    [
        *(("psycopg", "READ COMMITTED", one) for one in IN_TRANSACTION),
        *(("psycopg", "AUTOCOMMIT", one) for one in WITH_AUTOCOMMIT),
        *((one, "READ COMMITTED", IN_TRANSACTION[1]) for one in ("psycopg2", "asyncpg")),
        *((one, "AUTOCOMMIT", WITH_AUTOCOMMIT[0]) for one in ("psycopg2", "asyncpg")),
    ],
)
def test_an_error_that_only_the_fence_causes_says_so(shop, driver, level, statements):
    shop.server.sql(PROCEDURE)
    engine = shop.engine(driver, insists=True, isolation_level=level)
    leader, follower = shop.leader(), shop.candidate()
    assert inside(follower, error_of, engine, statements) is None
    assert inside(leader, error_of, engine, statements).count("election.fence") == 1


@pytest.mark.parametrize(
    ("level", "statements"),
    [
        ("READ COMMITTED", ["SELECT 1", SERIALIZABLE]),
        ("READ COMMITTED", ["SELECT 1", f"/* report */ {SERIALIZABLE}"]),
        ("READ COMMITTED", [f"SELECT 1; {SERIALIZABLE}"]),
        ("READ COMMITTED", ["SET LOCAL lock_timeout = 0; SELECT 1", SERIALIZABLE]),
        ("READ COMMITTED", ["SAVEPOINT one", SERIALIZABLE]),
        ("READ COMMITTED", ["VACUUM invoice"]),
        ("READ COMMITTED", ["CALL maintain()"]),
        ("AUTOCOMMIT", ["BEGIN", "CALL maintain()"]),
        ("AUTOCOMMIT", ["SELECT 1; CALL maintain()"]),
        ("AUTOCOMMIT", ["SELECT 1; VACUUM invoice"]),
    ],
)
def test_an_error_that_also_comes_without_the_fence_does_not_blame_it(shop, level, statements):
    shop.server.sql(PROCEDURE)
    engine = shop.engine(isolation_level=level)
    leader, follower = shop.leader(), shop.candidate()
    assert inside(follower, error_of, engine, statements) is not None
    assert "election.fence" not in inside(leader, error_of, engine, statements)


def write_in_a_pipeline(engine):
    with engine.begin() as connection, ExitStack() as stack:
        pipeline = connection.connection.driver_connection.pipeline()
        if engine.dialect.is_async:
            await_only(pipeline.__aenter__())
            stack.push(lambda *error: await_only(pipeline.__aexit__(*error)))
        else:
            stack.enter_context(pipeline)
        for _ in range(2):
            connection.exec_driver_sql(INSERT)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg_async"])
def test_a_pipeline_is_fenced_in_a_transaction(shop, driver):
    engine = shop.engine(driver)
    old = shop.leader()
    inside(old, write_in_a_pipeline, engine)
    shop.successor()
    with pytest.raises(LeaseLost):
        inside(old, write_in_a_pipeline, engine)
    assert shop.invoices() == 2


def test_a_pipeline_with_autocommit_is_refused_only_in_a_term(shop):
    engine, leader = shop.engine(isolation_level="AUTOCOMMIT"), shop.leader()
    write_in_a_pipeline(engine)
    with pytest.raises(BadArgument, match="pipeline with autocommit"):
        inside(leader, write_in_a_pipeline, engine)
    assert shop.invoices() == 2
