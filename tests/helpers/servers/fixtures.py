"""The fixtures through which tests get a server. ``tests/conftest.py`` offers them to all tests.

Each is a function that takes a kind of server, as in ``servers("postgres")``.
"""

from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.helpers.cpu_time import not_charged
from tests.helpers.servers import module_of


@contextmanager
def started_on_demand(tmp_path_factory):
    running = {}
    with ExitStack() as stack:

        def server(kind):
            module = module_of(kind)
            if kind not in running:
                with not_charged():
                    made = module.Server(tmp_path_factory.mktemp(kind))
                running[kind] = stack.enter_context(closing(made))
            return running[kind]

        yield server


@pytest.fixture(scope="session")
def database_servers(tmp_path_factory):
    """Databases that all tests share. Work in a database of your own, and leave them running."""
    with started_on_demand(tmp_path_factory) as server:
        yield server


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """Servers that the tests of one file share. Idle ones, such as Consul, use CPU time."""
    with started_on_demand(tmp_path_factory) as server:
        yield server


@pytest.fixture
def own_server(tmp_path_factory):
    """Start a server for this test alone, which may kill it. Arguments go to its ``Server``."""
    with ExitStack() as stack:

        def server(kind, *arguments, **options):
            made = module_of(kind).Server(tmp_path_factory.mktemp(kind), *arguments, **options)
            return stack.enter_context(closing(made))

        yield server
