"""What the drills share."""

from contextlib import closing
from importlib.util import find_spec

import pytest

from otpy.testing._fork_server import ForkServer

# The drills start hundreds of nodes, which would spend most of their time on these imports.
PRELOAD = ("otpy.cron", "otpy.election", "otpy.horde", "otpy.ra", "psycopg", "pymysql", "redis")


@pytest.fixture(scope="session")
def otpy_fork_server():
    with closing(ForkServer(preload=list(filter(find_spec, PRELOAD)))) as server:
        yield server


@pytest.fixture
def store():
    """A PostgreSQL that the drill may stop, or replace by a standby."""
    from tests.across.drills.postgres import PostgresStore  # only these drills need its driver

    with closing(PostgresStore()) as made:
        yield made
