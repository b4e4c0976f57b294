"""Fixtures for nodes on loopback that meet through a database."""

from contextlib import ExitStack

import pytest

from otpy._distribution.transport import Timings
from tests.joining.databases import Database


@pytest.fixture
def kind():
    return "postgres"


@pytest.fixture
def db(database_servers, kind, monkeypatch):
    monkeypatch.delenv("OTPY_COOKIE", raising=False)
    with ExitStack() as stack:
        yield Database(kind, database_servers(kind), stack)


@pytest.fixture
def hasty(db):
    """Have services write their rows and report problems sooner. Rows stay fresh as usual."""
    db.timings = Timings(row_interval=0.2, table_grace=0.5, apart_grace=0.5)
