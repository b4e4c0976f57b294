"""The ends of the rows about values; each runs in an OS process of its own (``worker.py``)."""

import time
from dataclasses import dataclass

import numpy

from otpy import GenServer, Ok, Reply, gen_server, self_pid
from tests.devtools.benchmarks.remote_ends import OtpyCaller, OtpyServer, ZeroMQClient, ZeroMQServer


@dataclass
class Get:
    table: str
    key: str


PAYLOADS = {"scalar": 1, "tuple": ("get", "key"), "dataclass": Get("users", "key")}


class Timed:
    def cpu_time(self):
        return time.process_time()


class Server(GenServer, green=True):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        if type(request) is numpy.ndarray:
            return Reply(float(request[-1]))
        return Reply(self_pid() if type(request) is str else request)


class Echo(OtpyServer, Timed):
    def ready(self):
        with self.node.attached():
            gen_server.start(Server, None, name="bench")
        return True


class Caller(OtpyCaller, Timed):
    def echo(self, count, payload):
        def calls(server, count):
            value = PAYLOADS[payload]
            for _ in range(count):
                gen_server.call(server, value, timeout=60)
            return 0.0

        return self._run(True, calls, count)

    def array(self, size):
        array = numpy.ones(size // 8)

        def call(server, _):
            start = time.perf_counter()
            assert gen_server.call(server, array, timeout=60) == 1.0
            return time.perf_counter() - start

        return self._run(False, call, 1)


class BareEcho(ZeroMQServer, Timed):
    def _serve(self):
        while True:
            name, data = self.socket.recv_multipart(copy=False)
            self.socket.send_multipart([name.bytes, bytes(data.buffer[-60:])])


class BareCaller(ZeroMQClient, Timed):
    def echo(self, count):
        for _ in range(count):
            self.socket.send(bytes(60))
            self.socket.recv()

    def array(self, size):
        array = numpy.ones(size // 8)
        start = time.perf_counter()
        self.socket.send(array, copy=False)
        self.socket.recv()
        return time.perf_counter() - start
