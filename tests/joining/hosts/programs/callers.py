"""A worker that keeps calling durable servers, and logs each call and each start of a server."""

import os
import signal
import time
from itertools import count

from otpy import GenServer, Ok, Reply, horde, node
from tests.joining.hosts.programs.service import REPORTS, Reporter

KEYS = 40


def say(text):
    os.write(1, f"{text}\n".encode())  # in one piece, because many threads write


class Tickets(GenServer):
    def init(self, key):
        say(f"server {key} starts")
        return Ok(0)

    def handle_call(self, request, from_, number):
        return Reply(number + 1, number + 1)


class Caller(GenServer, every=0.02):
    """It begins when the test creates the file ``go``, and forks at the file ``fork``."""

    def init(self, arg):
        return Ok(count())

    def handle_tick(self, calls):
        if (REPORTS / "fork").exists():
            if os.fork() == 0:
                signal.pause()  # until its host ends
                os._exit(0)
            (REPORTS / "fork").unlink()
        if (REPORTS / "go").exists():
            call = next(calls)
            key, began = call % KEYS, time.monotonic()
            id_ = f"{node.self_()} {os.getpid()} {call}"
            number = horde.call("tickets", (Tickets, key), "next", 100, request_id=id_)
            say(f"ticket {key}/{number} after {time.monotonic() - began:.3f} s")


children = [horde.child_spec(name="tickets", store=os.environ["OTPY_CLUSTER"]), Caller, Reporter]
