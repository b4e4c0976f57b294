"""A node with thread keys and their watchers, for ``watchers.py``."""

import os
import time

from otpy import GenServer, Ok, gen_server, horde, process, supervisor
from otpy._runtime._current import current
from otpy.horde._hosting.unfinished import saved_loops
from otpy.testing import eventually


class Order(GenServer):
    def init(self, key):
        return Ok({"status": "new", "visits": 0})

    @gen_server.request
    def visit(self, order):
        order["visits"] += 1

    @gen_server.request(read_only=True)
    def status(self, order):
        return order["status"]


class Shop:
    def __init__(self, url):
        supervisor.start_link([horde.child_spec(name="shop", store=url)])

    def watch(self, keys):
        """Start a watcher for each key, and return when all wait for their second values."""
        for key in keys:
            values = horde.watch("shop", (Order, key), Order.status())
            next(values)
            process.spawn(next, values, green=True)
        loops = [*saved_loops(current().node)]
        eventually(lambda: sum(loop.count_watchers() for loop in loops) == len(keys), 120)

    def change(self, keys):
        """Change each key; return the mean CPU time."""
        used = time.process_time()
        for key in keys:
            horde.call("shop", (Order, key), Order.visit())
        return (time.process_time() - used) / len(keys)

    def cores(self, seconds):
        """Return the share of a core that this program uses in the next seconds."""
        used = time.process_time()
        time.sleep(seconds)
        return (time.process_time() - used) / seconds

    def close(self):
        os._exit(0)  # a graceful stop is not what these rows measure
