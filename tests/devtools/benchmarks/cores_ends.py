"""The Python programs of ``cores.py``. They need nothing but otpy's own dependencies."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import pykka

from otpy import GenServer, Pid, gen_server

PATIENCE = 60  # seconds


def compute(steps: int) -> int:
    total = 0
    for number in range(steps):
        total += number * number % 7
    return total


class Server(GenServer[None]):
    @gen_server.request
    def compute(self, state: None, steps: int) -> int:
        return compute(steps)


class Actor(pykka.ThreadingActor):
    def on_receive(self, message: int) -> int:
        return compute(message)


class Pairs:
    """Ordinary threads that each call a server. A subclass provides ``start`` and ``repeat``."""

    def __init__(self, pairs: int, cores: list[int]) -> None:
        os.sched_setaffinity(0, cores)  # all later threads inherit it
        self.servers = [self.start() for _ in range(pairs)]
        self.callers = ThreadPoolExecutor(pairs)

    def has_gil(self) -> bool:
        return sys._is_gil_enabled()

    def calls(self, steps: int, count: int) -> None:
        """Call each server ``count`` times."""
        running = [self.callers.submit(self.repeat, one, steps, count) for one in self.servers]
        for caller in running:
            caller.result()

    def close(self) -> None:
        os._exit(0)  # Pykka's threads would keep the program running


class Otpy(Pairs):
    def start(self) -> Pid:
        return gen_server.start(Server, None)

    def repeat(self, server: Pid, steps: int, count: int) -> None:
        for _ in range(count):
            gen_server.call(server, Server.compute(steps), PATIENCE)


class Pykka(Pairs):
    def start(self) -> pykka.ActorRef:
        return Actor.start()

    def repeat(self, server: pykka.ActorRef, steps: int, count: int) -> None:
        for _ in range(count):
            server.ask(steps)
