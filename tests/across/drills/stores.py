"""The servers of ``tests.helpers.servers`` as the stores of drills."""

import shutil

from otpy.testing import DrillStore, eventually


class ServerStore(DrillStore):
    """One of the servers of ``tests.helpers.servers``, and the port that leads to it."""

    def __init__(self, server, port):
        self.server, self.port = server, port

    def address(self):
        return "127.0.0.1", self.port

    def stop(self):
        self.server.kill()

    def start(self):
        self.server.start()


class OwnStore(ServerStore):
    """A server of its own, from a module. Call ``close``."""

    def __init__(self, module, directory):
        self.module, self.directory = module, directory
        self.use(module.Server(directory))

    def use(self, server):
        self.server, self.port = server, server.port

    def close(self):
        self.server.close()


class RedisStore(OwnStore):
    def fail_over(self):
        """Promote a replica on another port, when it has every write."""
        old, new = self.server, self.server.replica(self.directory)
        eventually(lambda: old.ask("INFO")["slave0"]["state"] == "online", 60.0)
        old.ask("FAILOVER")
        eventually(lambda: new.ask("INFO")["role"] == "master", 60.0)
        self.use(new)
        old.close()


class MySQLStore(OwnStore):
    def fail_over(self):
        """Go on with a copy of the data on another port, as a synchronous replica would."""
        old, new = self.server, self.module.Server(self.directory)
        new.kill()
        old.kill()
        shutil.rmtree(new.data)
        shutil.copytree(old.data, new.data)
        new.start()
        self.use(new)
        old.close()


FAILING_OVER = {
    "redis": RedisStore,
    "valkey": RedisStore,
    "mariadb": MySQLStore,
    "mysql": MySQLStore,
}
