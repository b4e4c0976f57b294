"""Programs for ``otpy run``: a ``host`` of stored counters, and a ``client`` that adds to them.

Each line of the client's input names a method of ``Traffic``, with its arguments.
"""

import gc
import json
import os
import random
import sys
import time
from array import array

from otpy import MaybeHandled, OtpyError, Task, erpc, horde, node, supervisor, task
from otpy._runtime._current import current
from otpy.horde import dynamic_supervisor
from otpy.horde._key.horde import find
from tests.across.drills.many_keys import Green
from tests.helpers.waiting import until

CALLERS = 200
HOSTS = 3
PHASE_TIMEOUT = 1800.0  # seconds


class Traffic:
    """Callers, each of which draws its keys at random from its own share of all."""

    def __init__(self, keys):
        self.values = array("l", range(keys))  # the latest answers; a counter begins at its key
        self.doubtful = []  # the keys of calls that may have been handled
        self.wrong = []
        self.calls, self.slowest, self.goes_on = 0, 0.0, True
        shares = [range(first, keys, CALLERS) for first in range(CALLERS)]
        self.callers = [task.async_(self.wander, share, green=True) for share in shares]

    def wander(self, keys):
        choice = random.Random(keys.start).choice
        while self.goes_on:
            key, began = choice(keys), time.monotonic()
            try:
                value = horde.call("counters", (Green, key), 1)
            except MaybeHandled:
                self.doubtful.append(key)
                continue
            extra = value - self.values[key] - 1
            if extra and not 0 < extra <= self.doubtful.count(key):
                self.wrong.append((key, self.values[key], value))
            self.values[key] = value
            self.calls += 1
            self.slowest = max(self.slowest, time.monotonic() - began)

    def wait(self, servers, seconds):
        """Wait so long at least, and until each host has so many servers; return figures."""
        before, began = self.calls, time.monotonic()

        def is_over():
            counts = [erpc.call(one, running_here) for one in node.list_()]
            is_full = len(counts) == HOSTS and min(counts) >= servers
            return is_full and time.monotonic() - began >= seconds

        until(is_over, PHASE_TIMEOUT, ignoring=(OtpyError,))  # a killed host may still be listed
        slowest, self.slowest = self.slowest, 0.0
        return {
            "seconds": round(time.monotonic() - began),
            "calls a second": round((self.calls - before) / (time.monotonic() - began)),
            "slowest": round(slowest, 1),
            "longest collection": max(erpc.call(x, take_longest_collection) for x in node.list_()),
            "running": erpc.call(node.list_()[0], running),
            "doubtful": len(self.doubtful),
            "wrong": self.wrong[:10],
        }

    def stop(self):
        self.goes_on = False
        task.await_many(self.callers, None)
        return self.values.tolist(), self.doubtful, self.wrong


def running():
    return dynamic_supervisor.count_children("counters").active


def running_here():
    return len(find(current().node, "counters").keys)


class CollectionTimer:
    """A callback of the garbage collector, which notes the CPU time of the longest collection."""

    began = longest = 0.0

    def __call__(self, phase, info):
        if phase == "start":
            self.began = time.thread_time()
        else:
            self.longest = max(self.longest, time.thread_time() - self.began)


COLLECTIONS = CollectionTimer()


def take_longest_collection():
    longest, COLLECTIONS.longest = COLLECTIONS.longest, 0.0
    return round(longest, 2)


def freeze_survivors(phase, info):
    if phase == "stop" and info["generation"] == 2:
        gc.freeze()


def greet():
    print(os.getpid(), flush=True)


def obey():
    traffic = Traffic(int(os.environ["KEYS"]))
    greet()
    for name, *numbers in map(str.split, sys.stdin):
        print(json.dumps(getattr(traffic, name)(*map(int, numbers))), flush=True)


def host():
    gc.callbacks.append(COLLECTIONS)
    if os.environ["FREEZE"] == "True":
        gc.callbacks.append(freeze_survivors)
    store, limit = os.environ["STORE"], int(os.environ["LIMIT"])
    options = {"max_running_keys": limit, "recover_keys": os.environ["RECOVER"] == "True"}
    return [horde.child_spec(name="counters", store=store, **options), (Task, greet)]


def client():
    return [supervisor.child_spec((Task, obey), restart="permanent")]
