"""What the tests of cron share."""

import logging
import time

import pytest


@pytest.fixture
def quiet_log():
    """Crash reports of killed processes tell nothing."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


@pytest.fixture(scope="session")
def postgres(tmp_path_factory):
    """A PostgreSQL server."""
    module = pytest.importorskip("tests.election.servers.postgres", reason="there is no psycopg")
    if module.MISSING is not None:
        pytest.skip(module.MISSING)
    server = module.Server()
    yield server
    server.close()


@pytest.fixture(params=["sqlite", "postgres"])
def ledger(request, tmp_path):
    """The URL of an empty ledger."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/cron.db"
    server = request.getfixturevalue("postgres")
    name = f"cron{time.monotonic_ns()}"
    server.sql(f"CREATE DATABASE {name}")
    return server.url(database=name)
