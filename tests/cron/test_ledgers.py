"""The suite for ledgers, on each kind of database."""

from contextlib import closing

import pytest

from otpy.testing.suites import LedgerSuite
from tests.helpers.servers import ORACLE, module_of


class TestSqliteAndPostgres(LedgerSuite):
    pass


class OnServer(LedgerSuite):
    @pytest.fixture
    def ledger(self, server):
        return server.new_ledger()


def started(request, tmp_path_factory):
    with closing(module_of(request.param).Server(tmp_path_factory.mktemp(request.param))) as made:
        yield made


class TestMySQL(OnServer):
    @pytest.fixture(scope="class", params=["mariadb", ORACLE])
    @classmethod
    def server(cls, request, tmp_path_factory):
        yield from started(request, tmp_path_factory)


class TestRedis(OnServer):
    has_transactions = False

    @pytest.fixture(scope="class", params=["redis", "valkey"])
    @classmethod
    def server(cls, request, tmp_path_factory):
        yield from started(request, tmp_path_factory)
