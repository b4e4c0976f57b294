"""What the tests of ``otpy run`` and of the commands that look at a cluster share."""

from contextlib import ExitStack

import pytest

from tests.helpers.waiting import until
from tests.peer.stoppers import CLEANS_UP, Journal
from tests.tools.leading import Hosts
from tests.tools.looking import Shop
from tests.tools.running import Running
from tests.tools.service import Service


@pytest.fixture
def run(tmp_path):
    """Start programs in the test's folder; they are ended with the test."""
    started = []

    def start(*words, **more):
        started.append(Running(tmp_path, *words, **more))
        return started[-1]

    yield start
    for one in started:
        one.close()


@pytest.fixture
def service(tmp_path):
    """Start programs whose output goes to an imitation of systemd's journal."""
    with ExitStack() as stack:
        yield lambda *words, **more: Service(tmp_path, stack, words, **more)


@pytest.fixture
def hosts(tmp_path):
    with ExitStack() as stack:
        yield Hosts(tmp_path, stack)


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path / "journal")


@pytest.fixture
def loop(journal):
    return ["--", "sh", "-c", CLEANS_UP, journal.path]


@pytest.fixture(scope="module")
def shared_shop(tmp_path_factory):
    found = Shop(tmp_path_factory.mktemp("shop"))
    try:
        found.start("a", "b", "c")
        yield found
    finally:
        found.close()


@pytest.fixture
def shop(shared_shop):
    """Three nodes that run a shop, shared by the tests of a module in any order.

    A test must leave no warning and no crash behind, because a later test would see them.
    """
    yield shared_shop
    nodes = until(lambda: shared_shop.json("ls"))["items"]
    assert not any(one["crashes_last_hour"] for one in nodes), "use the fixture alone for a crash"


@pytest.fixture
def alone(tmp_path):
    """A shop without nodes, for a test that harms them."""
    found = Shop(tmp_path)
    yield found
    found.close()


@pytest.fixture
def terminal(shop):
    """Open terminals in which commands run."""
    opened = []

    def start(*words, **more):
        opened.append(shop.terminal(*words, **more))
        return opened[-1]

    yield start
    for one in opened:
        one.close()
