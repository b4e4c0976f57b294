"""The least that one command of Raft can cost in Python: its four messages and its synced writes.

Each member runs in an OS process of its own (``worker.py``), with encrypted ZeroMQ and SQLite as
otpy uses them. There are no terms, no machine, no processes and no checks.
"""

import queue
import sqlite3
import threading
import time

import zmq

from tests.devtools.benchmarks.remote_ends import HOST, client_socket, server_socket

COMMAND = bytes(380)  # 256 bytes with what otpy's log adds


class End:
    """A caller or a member."""

    def __init__(self, path):
        self.path = path
        self.inbound = server_socket(zmq.PULL)
        self.bound = self.inbound.bind_to_random_port(f"tcp://{HOST}")

    def port(self):
        return self.bound

    def begin(self, role, *ports):
        """Connect to other ends, and be a "caller", a "leader" or a "follower"."""
        self.others = [client_socket(zmq.PUSH, port) for port in ports]
        if role == "caller":
            return
        self.db = sqlite3.connect(self.path, isolation_level=None, check_same_thread=False)
        for setting in ("locking_mode=EXCLUSIVE", "journal_mode=WAL", "synchronous=FULL"):
            self.db.execute(f"PRAGMA {setting}")
        self.db.execute("CREATE TABLE entries(key INTEGER PRIMARY KEY, data BLOB)")
        for _ in range(1200):  # until SQLite writes over its log, which is faster than appending
            self.write(COMMAND)
        threading.Thread(target=getattr(self, role), daemon=True).start()

    def write(self, entry):
        self.db.execute("INSERT INTO entries VALUES(NULL, ?)", (entry,))

    def follower(self):
        while True:
            entry = self.inbound.recv()
            self.write(entry)
            self.others[0].send(entry[:8])

    def leader(self):
        """Answer at the first acknowledgement, without waiting for the own write."""
        (caller, *followers), writes = self.others, queue.SimpleQueue()

        def write_all():
            while True:
                self.write(writes.get())

        threading.Thread(target=write_all, daemon=True).start()
        last = answered = 0
        while True:
            message = self.inbound.recv()
            if len(message) > 8:
                last += 1
                entry = last.to_bytes(8) + message
                for follower in followers:
                    follower.send(entry)
                writes.put(entry)
            elif int.from_bytes(message) > answered:
                answered += 1
                caller.send(b"ok")

    def call(self, count):
        """Return the seconds for one command."""
        began = time.monotonic()
        for _ in range(count):
            self.others[0].send(COMMAND)
            self.inbound.recv()
        return (time.monotonic() - began) / count
