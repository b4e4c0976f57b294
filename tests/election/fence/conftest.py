"""A PostgreSQL server for each module, and an empty table of invoices for each test."""

from contextlib import closing

import pytest

from tests.election.fence.shop import Shop, turn_off_watches
from tests.helpers.servers.postgres import SETTINGS, Server


@pytest.fixture(scope="module")
def postgres():
    settings = {**SETTINGS, "max_prepared_transactions": "2"}
    with closing(Server(settings=settings)) as server:
        yield server


@pytest.fixture
def shop(postgres, node, monkeypatch):
    turn_off_watches(monkeypatch)
    with closing(Shop(postgres)) as made:
        yield made
