"""Accounts for ``saved_requests.py``: as the keys of a horde, and as DBOS's durable objects."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from uuid import uuid4

from otpy import GenServer, Ok, gen_server, horde, supervisor
from tests.devtools.benchmarks.worker import at_once


class Account(GenServer):
    def init(self, key):
        return Ok([0])

    @gen_server.request
    def add(self, state, amount=1):
        state[0] += amount
        return state[0]

    @gen_server.request
    def transfer(self, state, to):
        state[0] -= 1
        horde.tell("accounts", (Account, to), Account.add())


class Accounts:
    def measure(self, work, callers, times):
        """Return the time for each request, until all money has arrived in new accounts."""

        def calling(key):
            for _ in range(times):
                getattr(self, work)(key)
            while (balance := self.read(key)) < times:
                time.sleep(0.01)
            assert balance == times

        began = time.perf_counter()
        at_once(partial(calling, uuid4().hex) for _ in range(callers))
        return (time.perf_counter() - began) / (callers * times)


class Keys(Accounts):
    def __init__(self, url):
        self.tree = supervisor.start_link([horde.child_spec(name="accounts", store=url)])

    def add(self, key):
        horde.call("accounts", (Account, key), Account.add(), request_id=uuid4())

    def transfer(self, key):
        horde.call("accounts", (Account, f"from {key}"), Account.transfer(key), request_id=uuid4())

    def read(self, key):
        return horde.call("accounts", (Account, key), Account.add(0))

    def fill(self, count):
        with ThreadPoolExecutor(50) as threads:
            list(threads.map(self.add, ["one"] * count))

    def add_to_one(self, times):
        began = time.perf_counter()
        for _ in range(times):
            self.add("one")
        return (time.perf_counter() - began) / times

    def close(self):
        supervisor.stop(self.tree)


class Objects(Accounts):
    def __init__(self, url):
        from dbos import DBOS, DurableObject

        DBOS(config={"name": "accounts", "system_database_url": url, "log_level": "ERROR"})

        @DBOS.durable_object("account")
        class Object(DurableObject):
            @DBOS.workflow()
            def add(self):
                self.state.set("n", self.state.get("n", 0) + 1)

            @DBOS.workflow()
            def transfer(self, to):
                self.state.set("n", self.state.get("n", 0) - 1)
                Object.ref(to).add()

        DBOS.launch()
        self.ref = Object.ref
        self.close = DBOS.destroy

    def add(self, key):
        self.ref(key).add()

    def transfer(self, key):
        self.ref(f"from {key}").transfer(key)

    def read(self, key):
        return self.ref(key).state.get("n", 0)
