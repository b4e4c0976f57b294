"""The code that the tests run in child OS processes. It imports little, so they start fast."""

import ctypes
import functools
import logging
import os
import re
import signal
import subprocess
import sys
import threading
import time
from dataclasses import dataclass

from otpy import GenServer, NoReply, Ok, Reply, Stop, gen_server, process, self_pid, task

MAX_MEMORY = 150 * 2**20
KEPT = []


class Plain(GenServer):
    """Calls the function in a request ``(function, *args)``, and returns any other request."""

    def init(self, arg):
        return Ok(arg[0](*arg[1:]) if is_order(arg) else arg)

    def handle_call(self, request, from_, state):
        return Reply(request[0](*request[1:]) if is_order(request) else request)

    def handle_cast(self, request, state):
        return NoReply(request[0](*request[1:]) if is_order(request) else request)

    def handle_info(self, message, state):
        return NoReply(message)


class Server(Plain, isolated=True):
    pass


class Named(Server, name=lambda arg: arg, shutdown=0.2):
    pass


class Small(Server, max_memory=MAX_MEMORY):
    pass


class Hasty(Server, start_timeout=0.3):
    pass


class Limited(Server, start_timeout=5):
    pass


class Laden(Small):
    def init(self, kind):
        return Ok(filling(kind))


class Stubborn(Named):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)

    def terminate(self, reason, state):
        hang()


class Polite(Server):
    def terminate(self, reason, state):
        process.send(state, ("terminate", reason))


class Async(GenServer, isolated=True):
    async def init(self, arg):
        return Ok(arg)

    async def handle_call(self, request, from_, state):
        return Reply(await request[0](*request[1:]))


class Ticks(Server, name="ticks", every=0.01, hide_state=True):
    def handle_tick(self, state):
        process.send(state, os.getpid())


class Moving(Server):
    def init(self, arg):
        from otpy import horde

        return Ok((threading.Lock(), horde.handed_over(arg)))

    def hand_off(self, state):
        return state[1] + 1

    def handle_call(self, request, from_, state):
        return Reply(state[1])


class Stops(Server):
    def init(self, arg):
        process.send(arg, os.getpid())
        return Stop("refused")


@dataclass
class Page:
    number: int


def is_order(request):
    return isinstance(request, tuple) and bool(request) and callable(request[0])


def ask(server, function, *args):
    return gen_server.call(server, (function, *args), timeout=60)


def os_pid(*_):
    return os.getpid()


def segfault(*_):
    ctypes.string_at(0)


def hang(to=None):
    """Compute for ever inside one call into C, which holds the interpreter's lock."""
    if to is not None:
        process.send(to, ("hangs", os.getpid()))
    re.match(r"(a+)+$", "a" * 100 + "b")


def block(to):
    """Wait until the process gets "go"."""
    process.send(to, ("blocks", self_pid()))
    process.receive(where=lambda message: message == "go")
    return "went"


def leak(megabytes):
    KEPT.append(b"x" * (megabytes << 20))


def filling(kind):
    """Return a value that fits into ``MAX_MEMORY`` once, but not twice."""
    return b"x" * (90 << 20) if kind == "one piece" else [b"%9999d" % n for n in range(9_000)]


def leak_and_wait(megabytes):
    leak(megabytes)
    time.sleep(60)


def kill_itself(number):
    os.kill(os.getpid(), number)
    signal.pause()


def fail(text="broken"):
    raise ValueError(text)


def start_programs():
    """Start a program in this process group, and one that leaves it."""
    return [subprocess.Popen(["sleep", "600"], start_new_session=one).pid for one in (False, True)]


def talk():
    print("to stdout")
    print("to stderr", file=sys.stderr, end="")
    log = logging.getLogger("shop")
    log.debug("unwanted")
    log.info("page %d", 7, extra={"order": Page(7), "lock": threading.Lock()})
    try:
        fail()
    except ValueError:
        log.exception("it failed")


@functools.cache
def power(base, exponent):
    return base**exponent


def unsendable():
    return threading.Lock()


def square_or_crash(number):
    return segfault() if number == 2 else hang() if number == 4 else number * number


async def async_os_pid():
    return os.getpid()


class Job(task.Task, isolated=True):
    @classmethod
    def run(cls, arg):
        process.send(arg, os.getpid())
