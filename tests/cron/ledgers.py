"""What the tests of cron share."""

import time

import pytest


@pytest.fixture
def postgres(database_servers):
    return database_servers("postgres")


@pytest.fixture
def redis(own_server):
    return own_server("redis")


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
