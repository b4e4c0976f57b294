"""Many keys on a node of ``mixed_node``, and a client that races with those of the other nodes."""

import logging
import threading
import time
from itertools import count

from mixed_keys import TIMEOUT, Moving, append, call, child, horde_in, stop

from otpy import GenServer, StartError, Stop, horde, supervisor, task
from otpy.testing import eventually

ROUND = 0.1  # seconds
CALLERS = 20
ANSWERS = []  # for ``mixed_keys.check_answers``
CLIENT = []
ENOUGH = threading.Event()
STEP = [0, 1]  # the arguments of ``begin_step``


def is_harm(record):
    """Return False for the warnings that a slow machine causes."""
    is_of_horde = record.name in ("otpy.horde", "otpy.supervisor")
    is_delay = "requests wait for" in record.getMessage()
    return record.levelno >= logging.ERROR or (is_of_horde and not is_delay)


def log_only_harm():
    logging.basicConfig()
    logging.root.handlers[0].addFilter(is_harm)


class Refusing(GenServer, green=True):
    def init(self, key):
        return Stop(("shutdown", "no such user"))


def open_horde(folder, options):
    supervisor.start_link([horde_in(folder, **options)], name="tree")


def begin_step(number, rounds):
    """Let the client start new keys for so many rounds, and then use the same ones again.

    Without a limit, a slow machine would have more keys to move in the same shutdown time.
    """
    STEP[:] = number, rounds


def race(life, has_store):
    """Use keys that the clock chooses, at the instants at which the other clients do."""
    for number in count():
        if ENOUGH.wait(ROUND - time.monotonic() % ROUND):
            return
        tick, item = round(time.monotonic() / ROUND), f"{life} {number}"
        step, rounds = STEP
        new, called = (f"{word} {step} {tick % rounds}" for word in ("new", "called"))
        keys = [("Moving", new), ("Saved", new), ("Moving", f"old {tick % 20}"), ("Moving", called)]
        call("Moving", called, "node")
        for kind, key in keys:
            horde.cast("lists", child(kind, key), f"before {item}")
            ANSWERS.append([kind, key, item, append(kind, key, item)])

        stop("Moving", f"never started {tick}")
        assert append("Moving", life, item) == (number + 1 if has_store else 1)
        stop("Moving", life)
        try:
            outcome = horde.call("lists", (Refusing, tick), "hello")
        except StartError as error:
            outcome = error.reason
        assert outcome == ("shutdown", "no such user")


def start_client(life, has_store):
    CLIENT.append(task.async_(race, life, has_store))


def await_answers(more):
    wanted = len(ANSWERS) + more
    eventually(lambda: len(ANSWERS) >= wanted, 2 * TIMEOUT)


def stop_client():
    ENOUGH.set()
    task.await_(CLIENT.pop(), None)
    return ANSWERS


def append_to_many(keys):
    """Append an item to so many keys; return the different lengths of their lists."""

    def share(first):
        numbers = range(first, keys, CALLERS)
        return {horde.call("lists", (Moving, key), ("append", "item")) for key in numbers}

    tasks = [task.async_(share, first, green=True) for first in range(CALLERS)]
    return sorted(set().union(*task.await_many(tasks, None)))
