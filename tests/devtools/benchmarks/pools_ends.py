"""The two programs of ``pools.py``."""

import asyncio
import multiprocessing
from concurrent.futures import ProcessPoolExecutor

from otpy import aio, gen_server, pool, process, supervisor
from tests.devtools.benchmarks.isolated_ends import same
from tests.devtools.benchmarks.isolated_server import Worker
from tests.devtools.benchmarks.load import repeat

VALUES = {
    "a tuple": ("page", 1),
    "1,000 dicts": [{"id": number, "name": f"n{number}"} for number in range(1000)],
    "1 MB": bytes(10**6),
}


class Pool:
    def __init__(self):
        self.tree = supervisor.start_link([pool.child_spec(Worker, "workers", size=2)])

    def echo(self, value, callers, count):
        def request():
            return aio.call("workers", ("same", VALUES[value]), 120)

        if callers == "thread":
            for _ in range(count):
                gen_server.call("workers", ("same", VALUES[value]), 120)
        else:
            process.await_coroutine(repeat(request, callers, count))

    def close(self):
        supervisor.stop(self.tree)


class Executor:
    def __init__(self):
        self.executor = ProcessPoolExecutor(2, multiprocessing.get_context("fork"))

    def echo(self, value, callers, count):
        def request():
            return asyncio.wrap_future(self.executor.submit(same, VALUES[value]))

        if callers == "thread":
            for _ in range(count):
                self.executor.submit(same, VALUES[value]).result()
        else:
            asyncio.run(repeat(request, callers, count))

    def close(self):
        self.executor.shutdown()
