"""Valkey."""

from tests.election.servers import redis
from tests.election.servers.programs import find

PROGRAM = find("valkey-server", "OTPY_VALKEY")
MISSING = None if redis.redis and PROGRAM else "there is no valkey-server (conda-forge has it)"


class Server(redis.Server):
    program = PROGRAM
