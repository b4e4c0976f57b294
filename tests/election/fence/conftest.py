"""A PostgreSQL server for each module, and an empty table of invoices for each test."""

from contextlib import closing

import pytest

from tests.election.fence.shop import Shop, turn_off_watches
from tests.helpers.servers import postgres as servers


@pytest.fixture(scope="module")
def postgres():
    if servers.MISSING is not None:
        pytest.skip(servers.MISSING)
    settings = {**servers.SETTINGS, "max_prepared_transactions": "2"}
    with closing(servers.Server(settings=settings)) as server:
        yield server


@pytest.fixture
def shop(postgres, node, monkeypatch):
    turn_off_watches(monkeypatch)
    with closing(Shop(postgres)) as made:
        yield made
