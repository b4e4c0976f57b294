"""The nodes of ``same_host.py``."""

import asyncio
from contextlib import ExitStack

from otpy import At, aio, gen_server, start_node
from tests.devtools.benchmarks.between_hosts import stay_on_zeromq
from tests.devtools.benchmarks.counters import Async, Thread
from tests.devtools.benchmarks.load import repeat

THREAD = At("thread", "there@127.0.0.1")
ASYNC = At("async", "there@127.0.0.1")
MEGABYTE = bytes(10**6)
PATIENT = 60.0  # seconds


class Host:
    """A node with two counters. Its main thread calls those of the node "there"."""

    def __init__(self, folder, name):
        self.stack = ExitStack()
        node = start_node(f"{name}@127.0.0.1", cookie=f"cookie of {folder}", directory=folder)
        self.stack.enter_context(node)
        self.stack.enter_context(node.attached())
        self.runner = self.stack.enter_context(asyncio.Runner())
        gen_server.start(Thread, None, name="thread")
        gen_server.start(Async, None, name="async")

    def connect(self):
        gen_server.call(THREAD, Thread.read(), PATIENT, wait=True)

    def call(self, count):
        for _ in range(count):
            gen_server.call(THREAD, Thread.add(1), PATIENT)

    def call_from_coroutine(self, count):
        self.runner.run(repeat(lambda: aio.call(ASYNC, Async.add(1), PATIENT), 1, count))

    def call_with_megabyte(self, count):
        for _ in range(count):
            gen_server.call(THREAD, Thread.length(MEGABYTE), PATIENT)

    def close(self):
        self.stack.close()


class OtherHost(Host):
    """A node whose links stay on ZeroMQ, as they do between hosts."""

    def __init__(self, folder, name):
        stay_on_zeromq()
        super().__init__(folder, name)
