"""The suite for ledgers, on each kind of database."""

import pytest

from otpy.testing.suites import LedgerSuite
from tests.helpers.servers import ORACLE


class TestSqliteAndPostgres(LedgerSuite):
    pass


class OnServer(LedgerSuite):
    @pytest.fixture
    def ledger(self, server):
        return server.new_ledger()


class TestMySQL(OnServer):
    @pytest.fixture(params=["mariadb", ORACLE])
    def server(self, request, servers):
        return servers(request.param)


class TestRedis(OnServer):
    has_transactions = False

    @pytest.fixture(params=["redis", "valkey"])
    def server(self, request, servers):
        return servers(request.param)
