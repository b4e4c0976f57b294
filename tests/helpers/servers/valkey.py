"""Valkey."""

from tests.helpers.servers import redis
from tests.helpers.servers.daemon import find

PROGRAM = find("valkey-server", "OTPY_VALKEY")
MISSING = None if redis.redis and PROGRAM else "there is no valkey-server (conda-forge has it)"


class Server(redis.Server):
    program = PROGRAM
    missing = MISSING
