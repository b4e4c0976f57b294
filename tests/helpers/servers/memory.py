"""The store in memory, as a server that the suite can stop."""

from otpy.election.memory import Memory, MemoryServer
from otpy.terms.errors import StoreError

MISSING = None


class Stoppable(MemoryServer):
    down = False

    def __getattribute__(self, name):
        if name in ("take", "keep", "holding") and object.__getattribute__(self, "down"):
            raise StoreError("the server is down")
        return super().__getattribute__(name)


class Server:
    least_ttl = 0.2
    silent = 1.0

    def __init__(self, directory):
        self.memory = Stoppable()

    def election(self, name, ttl):
        return Memory(name, self.memory, ttl=ttl)

    def delete_key(self, name):
        self.memory.delete(name)

    def pause(self):
        self.memory.down = True

    def resume(self):
        self.memory.down = False

    kill, start, close = pause, resume, pause
