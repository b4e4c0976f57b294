"""A cluster of two nodes, its observer, and a browser; tests that change them have their own."""

import pytest

from otpy.testing import Cluster
from tests.helpers import browser
from tests.observer import shop
from tests.observer.running import Running


@pytest.fixture(scope="module")
def two(tmp_path_factory, otpy_fork_server):
    folder = tmp_path_factory.mktemp("two")
    with Cluster(2, modules=[shop], folder=folder, forks=otpy_fork_server) as made:
        made.start_all(shop.children(f"sqlite:///{folder}/cron.db"))
        yield made


@pytest.fixture
def own(cluster, tmp_path):
    """A cluster that a test may harm."""
    made = cluster(2, modules=[shop])
    made.start_all(shop.children(f"sqlite:///{tmp_path}/cron.db"))
    return made


@pytest.fixture
def observe(tmp_path):
    """Start observers, which end with the test."""
    started = []

    def start(cluster, *words, **more):
        started.append(Running(cluster, tmp_path, *words, **more))
        return started[-1]

    yield start
    for one in started:
        one.close()


@pytest.fixture
def observer(observe, two):
    one = observe(two)
    one.enter()
    return one


@pytest.fixture
def page(tmp_path):
    """A browser. It has no errors at the end of a test."""
    one = browser.Browser(tmp_path)
    yield one
    one.close()
