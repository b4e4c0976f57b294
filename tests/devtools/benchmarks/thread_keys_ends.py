"""A node for ``key_costs.py`` whose keys have a thread each, and a request method."""

import os

from otpy import GenServer, Ok, aio, gen_server
from tests.devtools.benchmarks.key_costs_ends import PATIENT, Keys


class Count(GenServer):
    def init(self, key):
        return Ok([0])

    @gen_server.request
    def add(self, state, amount):
        state[0] += amount
        return state[0], os.getpid()


class ThreadKeys(Keys):
    def _call(self, key, amount):
        return aio.horde.call("keys", (Count, f"user-{key}"), Count.add(amount), PATIENT)
