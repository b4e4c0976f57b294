"""The suite for stores, on a real server of each."""

from contextlib import closing

import pytest

from otpy.testing.suites import ElectionSuite
from tests.helpers.servers import ORACLE, module_of

STORES = ["memory", "etcd", "consul", "postgres", "kubernetes", "redis", "valkey", "mariadb"]


@pytest.fixture(scope="module", params=[*STORES, ORACLE])
def server(request, tmp_path_factory):
    with closing(module_of(request.param).Server(tmp_path_factory.mktemp(request.param))) as made:
        yield made


class TestStore(ElectionSuite):
    pass
