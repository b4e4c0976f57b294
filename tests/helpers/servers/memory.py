"""The store in memory, as a server that the suite can stop."""

import threading

from otpy._system import clocks
from otpy.election._memory import Memory, MemoryServer
from otpy.terms.errors import StoreError

MISSING = None


class Lock:
    """Fails instead of waiting for ever, if a test makes a request within another request."""

    def __init__(self):
        self.lock = threading.Lock()
        self.owner = None

    def __enter__(self):
        if self.owner == threading.get_ident():
            raise StoreError("no answer in time")
        self.lock.acquire()
        self.owner = threading.get_ident()

    def __exit__(self, *_):
        self.owner = None
        self.lock.release()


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
        self.memory = Stoppable(lambda: clocks.boottime() + self.skipped)
        self.memory._lock = Lock()
        self.skipped = 0.0

    def election(self, name, ttl):
        return Memory(name, self.memory, ttl=ttl)

    def delete_key(self, name):
        self.memory.delete(name)

    def seconds_left(self, name):
        return self.memory.keys[name].until - self.memory.now()

    def let_pass(self, name, seconds):
        self.skipped += seconds

    def pause(self):
        self.memory.down = True

    def resume(self):
        self.memory.down = False

    kill, start, close = pause, resume, pause
