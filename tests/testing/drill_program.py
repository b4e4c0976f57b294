"""An application for the tests of the drill kit. ``MISTAKE`` plants a fault in it."""

import logging
import os
import socket
from pathlib import Path

from otpy import GenServer, Ok, gen_server, node, process, self_pid
from otpy.testing import record, recording

LOG = logging.getLogger("shop")
VICTIM = 3  # the number of the request with the mistake


class Refused(Exception):
    pass


class SoldOut(Refused):
    pass


class Worker(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg):
        if os.environ.get("BROKEN") == os.environ.get("RELEASE", ""):
            raise ValueError("this release does not start")
        process.flag(trap_exit=True)
        record("started", release=os.environ.get("RELEASE"))
        return Ok(None)

    def handle_call(self, request, from_, state):
        raise ValueError("a crash")

    def terminate(self, reason, state):
        record("terminated", reason=reason)
        if os.environ.get("MISTAKE") == "crash at the stop":
            os._exit(7)


def children():
    return [(Worker, None)]


def shared(name):
    return Path(os.environ["SHARED"], name)


def order(number):
    mistake = os.environ.get("MISTAKE") if number == VICTIM else None
    while shared("stalled").exists():
        process.sleep(0.02)
    if mistake == "logged loss":
        LOG.error("order %d is lost", number)
    with shared("orders").open("a") as file:
        file.write(f"{number}\n" * {"loss": 0, "logged loss": 0, "doubling": 2}.get(mistake, 1))
    if mistake == "false refusal":
        raise SoldOut
    if mistake == "error":
        raise ValueError("no")
    return os.environ.get("RELEASE")


def orders():
    return [int(line) for line in shared("orders").read_text().split()]


def crash():
    """Crash the worker until its supervisor gives up."""
    while True:
        if (pid := process.whereis(Worker)) is not None:
            process.exit(pid, "kill")
        process.sleep(0.01)


def work(key, how="well"):
    with recording("job", key):
        if how == "badly":
            raise ValueError("no")
        if how == "nested":
            work(key)


def begin_work(key):
    def body(parent):
        with recording("job", key):
            process.send(parent, "begun")
            process.receive()

    process.spawn(body, self_pid())
    process.receive(str)


def echo(number):
    """Ask the store, and return its name."""
    host, port = os.environ["STORE"].split(":")
    with socket.create_connection((host, int(port)), 30) as connection:
        connection.sendall(b"?")
        return connection.recv(1).decode() or 1 / 0


def peers():
    return sorted(node.list_())


def leave_file():
    file = Path(os.environ["DISK"], "file")
    existed = file.exists()
    file.touch()
    return existed
