"""Import this fixture where the nodes of the test kit's clusters use the large subsystems.

Each node then saves half a second, because its fork server has imported those subsystems.
"""

from functools import cache
from importlib.util import find_spec

import pytest

from otpy.testing._fork_server import ForkServer

PRELOAD = ("otpy.cron", "otpy.election", "otpy.horde", "otpy.ra", "psycopg", "pymysql", "redis")


@cache  # pytest runs a fixture once for each file that imports it
def shared_server(config):
    server = ForkServer(preload=list(filter(find_spec, PRELOAD)))
    config.add_cleanup(server.close)
    return server


@pytest.fixture(scope="session")
def otpy_fork_server(pytestconfig):
    return shared_server(pytestconfig)
