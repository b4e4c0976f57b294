"""The application of the drill of isolated workers: a pool, and a leader that records its lease."""

import ctypes
import os
import re
import time

from otpy import CallExit, GenServer, Global, Leader, Reply, gen_server, pool
from otpy.testing import record

MAX_MEMORY = 150 * 2**20
TIME_LIMIT = 3.0  # seconds for a request; more than a lease lasts
LEASE_TIME = 2.0
NODES = [f"{host}@127.0.0.1" for host in "abc"]
LEAKED = []


class Worker(GenServer, isolated=True, max_memory=MAX_MEMORY):
    def handle_call(self, request, from_, state):
        if request == "crash":
            ctypes.string_at(0)
        elif request == "hang":
            re.match(r"(a+)+$", "a" * 100 + "b")  # holds the interpreter's lock for ever
        elif request == "leak":
            while True:
                LEAKED.append(b"x" * 2**22)
                time.sleep(0.005)
        with open(os.environ["DONE"], "a") as file:
            file.write(f"{request}\n")
        return Reply(request)


class Holder(Leader, election=Global("job", quorum=NODES), every=0.1):
    def elected(self, state, lease):
        self.lease = lease

    def surrendered(self, state):
        record("surrender")

    def handle_tick(self, state):
        record("lead", token=self.lease.token)


def children():
    return [pool.child_spec(Worker, name="workers", size=2, timeout=TIME_LIMIT), (Holder, None)]


def work(number):
    return gen_server.call("workers", number, 60)


def harm(how):
    """Send a request that ends its worker; return what the caller learns."""
    try:
        gen_server.call("workers", how, 60)
    except CallExit as error:
        return getattr(error.reason, "type", error.reason)


def done():
    with open(os.environ["DONE"]) as file:
        return [int(line) for line in file]
