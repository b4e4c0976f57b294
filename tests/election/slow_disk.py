"""A leader in SQLite, one of whose renewals waits for the disk for longer than the ttl.

``python slow_disk.py FILE``. In WAL mode, closing the last connection syncs the database under its
lock, so that is where the renewal stalls. When that renewal returns, the program prints the end of
its lease and dies, so that no further renewal can repair any damage.
"""

import os
import sqlite3
import sys
import threading
import time
from functools import partial

from otpy import Leader, election, gen_server, start_node
from otpy._runtime.marks import uninterrupted
from otpy._runtime.ports import SystemClock
from otpy.election._sqlite_store import SqliteStore

TTL = 1.0
leases = []
stalled_threads = []
renewing_threads = set()


class SlowDisk(sqlite3.Connection):
    def close(self):
        is_renewal = threading.current_thread() in renewing_threads
        if leases and is_renewal and self.total_changes and not stalled_threads:
            stalled_threads.append(threading.current_thread())
            self.execute("BEGIN EXCLUSIVE")
            # A renewal gets this far only after the term in the row has ended.
            end = SystemClock.boottime() + 2 * TTL
            while leases[0].valid() and leases[0].until < end:
                time.sleep(0.002)
        super().close()


@uninterrupted  # like a system call
def renew(*arguments, real=SqliteStore.renew):
    renewing_threads.add(threading.current_thread())
    try:
        return real(*arguments)
    finally:
        renewing_threads.remove(threading.current_thread())
        if threading.current_thread() in stalled_threads:
            end = time.time() + leases[0].until - SystemClock.boottime()
            print("valid until", end, flush=True)
            os._exit(0)


def main(file):
    sqlite3.connect = partial(sqlite3.connect, factory=SlowDisk)
    SqliteStore.renew = renew

    class Job(Leader, election=election.in_database("job", f"sqlite:///{file}", TTL)):
        def elected(self, state, lease):
            leases.append(lease)

    with start_node("a@127.0.0.1", discovery=[]) as node, node.attached():
        gen_server.start(Job, None)
        sys.stdin.read()


if __name__ == "__main__":
    main(sys.argv[1])
