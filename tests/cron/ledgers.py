"""What the tests of cron share."""

import logging
import time
from contextlib import closing

import pytest

from tests.helpers.servers import module_of


@pytest.fixture
def quiet_log():
    """Crash reports of killed processes tell nothing."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


@pytest.fixture(scope="session")
def postgres(tmp_path_factory):
    """A PostgreSQL server."""
    module = pytest.importorskip("tests.helpers.servers.postgres", reason="there is no psycopg")
    if module.MISSING is not None:
        pytest.skip(module.MISSING)
    server = module.Server()
    yield server
    server.close()


@pytest.fixture
def redis(tmp_path):
    """A Redis server."""
    with closing(module_of("redis").Server(tmp_path)) as server:
        yield server


@pytest.fixture(params=["sqlite", "postgres"])
def ledger(request, tmp_path):
    """The URL of an empty ledger."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/cron.db"
    if request.param == "redis":
        return request.getfixturevalue("redis").url
    server = request.getfixturevalue("postgres")
    name = f"cron{time.monotonic_ns()}"
    server.sql(f"CREATE DATABASE {name}")
    return server.url(database=name)
