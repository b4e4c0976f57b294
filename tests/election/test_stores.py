"""The suites for stores, on a real server of each."""

import pytest

from otpy.testing.suites import ElectionSuite
from tests.election.overlap_suite import OverlapSuite
from tests.helpers.servers import ORACLE

STORES = ["memory", "etcd", "consul", "postgres", "kubernetes", "redis", "valkey", "mariadb"]


@pytest.fixture(scope="module", params=[*STORES, ORACLE])
def server(request, servers):
    return servers(request.param)


class TestStore(ElectionSuite, OverlapSuite):
    pass
