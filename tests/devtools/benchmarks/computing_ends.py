"""The nodes of the rows with computing threads; each runs in an OS process of its own."""

import logging
import statistics
import sys
import time

from otpy import (
    At,
    Down,
    GenServer,
    NodeDown,
    Ok,
    Reply,
    gen_server,
    global_,
    node,
    process,
    start_node,
)
from tests.devtools.benchmarks.remote_ends import COOKIE, GET, SERVER, OtpyCaller, OtpyServer

QUORUM = [f"quorum{number}@127.0.0.1" for number in range(3)]


def compute():
    sum([number * number for number in range(200)])


def compute_while(running):
    while running:
        compute()


class Load(GenServer):
    """Keeps as many thread processes computing as it is told."""

    def init(self, arg):
        return Ok([])

    def handle_call(self, request, from_, running):
        count, interval = request
        running.clear()
        sys.setswitchinterval(interval)
        running = [True]
        for _ in range(count):
            process.spawn(compute_while, running)
        return Reply(None, running)


class Busy(OtpyServer):
    def ready(self):
        with self.node.attached():
            gen_server.start(Load, None, name="load")
        return super().ready()


class Caller(OtpyCaller):
    def median_call(self, count, computing, interval):
        def calls(server, count):
            gen_server.call(At("load", SERVER), (computing, interval))
            times = []
            for _ in range(count):
                time.sleep(
                    0.001
                )  # requests arrive now and then, and find the other threads running
                began = time.perf_counter()
                gen_server.call(server, GET, timeout=60)
                times.append(time.perf_counter() - began)
            gen_server.call(At("load", SERVER), (0, interval))
            return statistics.median(times)

        return self._run(False, calls, count)


class Member:
    """A node with the default times."""

    def __init__(self, name, folder):
        logging.disable(logging.CRITICAL)
        self.node = start_node(name, cookie=COOKIE, directory=folder)

    def peers(self):
        return len(self.node.peers)

    def losses(self, count, interval, seconds):
        """Return how many leases and peers are lost while ``count`` thread processes compute."""
        sys.setswitchinterval(interval)
        with self.node.attached():
            holder = process.spawn(process.sleep, float("inf"), green=True)
            while not global_.register_name("job", holder, quorum=QUORUM):
                pass
            process.monitor(holder)
            node.monitor_nodes(True)
            began = time.monotonic() + 0.5

            def work():
                time.sleep(max(0.0, began - time.monotonic()))
                while time.monotonic() < began + seconds:
                    compute()

            for _ in range(count):
                process.spawn(work)
            process.sleep(seconds + 1.0)
            lost = process.info(process.self_pid(), "messages")["messages"]
            return sum(isinstance(message, Down | NodeDown) for message in lost)

    def close(self):
        self.node.stop()
