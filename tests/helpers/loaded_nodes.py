"""Import this fixture where the nodes of the test kit's clusters run a horde or Raft.

Each node then saves half a second, because its fork server has imported those subsystems.
"""

from functools import cache

import pytest

from otpy.testing._fork_server import ForkServer

PRELOAD = ("otpy.horde", "otpy.ra")


@cache  # pytest runs a fixture once for each file that imports it
def shared_server(config):
    server = ForkServer(preload=PRELOAD)
    config.add_cleanup(server.close)
    return server


@pytest.fixture(scope="session")
def otpy_fork_server(pytestconfig):
    return shared_server(pytestconfig)
