"""A store that writes slowly."""

import threading

from otpy.ra import MemoryStore


class SlowStore(MemoryStore):
    """A store whose writes hang while ``go`` is not set."""

    def __init__(self):
        super().__init__()
        self.go = threading.Event()
        self.go.set()

    def write(self, batch):
        self.go.wait(30)
        super().write(batch)
