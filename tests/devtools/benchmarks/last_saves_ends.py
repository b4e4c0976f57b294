"""A node with thread keys for ``last_saves.py``."""

import gc
import time

from otpy import GenServer, Reply, aio, horde, process, supervisor
from otpy.horde._storage.table import Table
from tests.devtools.benchmarks.key_costs_ends import PATIENT, together


class Value(GenServer[int]):
    def handle_call(self, value, from_, state):
        return Reply(None, value)


class Keys:
    """The only node of a horde. It notes its CPU time after each write to the table."""

    def __init__(self, url):
        write = Table.write

        def noted_write(table, writes):
            results = write(table, writes)
            self.written_at = time.process_time()
            return results

        Table.write = noted_write
        child = horde.child_spec(name="keys", store=url, save_interval=3600)
        self.tree = supervisor.start_link([child])

    def change(self, count):
        def step(key):
            return aio.horde.call("keys", (Value, key), -1, PATIENT)

        process.await_coroutine(together(step, range(count)))

    def stop(self):
        gc.collect()
        began = time.process_time()
        supervisor.stop(self.tree)
        return self.written_at - began
