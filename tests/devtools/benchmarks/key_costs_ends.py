"""A node with green keys for ``key_costs.py``."""

import asyncio
import gc
import os
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from random import Random

from otpy import CallExit, GenServer, Ok, Reply, aio, horde, process, start_node, supervisor, task
from otpy.testing import eventually

CALLERS = 32
PATIENT = 120.0  # seconds
SHUTDOWN = 8.0  # seconds that ``otpy run`` gives a node


class Count(GenServer[int], green=True):
    def init(self, key):
        return Ok(0)

    def handle_call(self, amount, from_, count):
        return Reply((count + amount, os.getpid()), count + amount)


def join(folder):
    """Start a node of the cluster that meets in ``folder``."""
    return start_node(f"n{os.getpid()}@127.0.0.1", cookie=f"cookie of {folder}", directory=folder)


async def together(step, items):
    """Await ``step(item)`` for each item, ``CALLERS`` at a time."""
    items = iter(items)

    async def caller():
        for item in items:
            await step(item)

    await asyncio.gather(*(caller() for _ in range(CALLERS)))


class Member:
    """A node that runs one child."""

    def __init__(self, folder, child):
        self.node, self.attached = join(folder), ExitStack()
        self.attached.enter_context(self.node.attached())
        process.unlink(supervisor.start_link([child]))

    def cpu(self):
        return time.process_time()

    def memory(self):
        gc.collect()
        return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")

    def close(self):
        os._exit(0)  # a graceful stop would move all keys


class Keys(Member):
    """A member of the horde, which may also be the caller of all keys."""

    def __init__(self, folder, options):
        super().__init__(folder, horde.child_spec(name="keys", **options))
        self.answered, self.failed, self.slowest = Counter(), 0, 0.0

    def _call(self, key, amount):
        return aio.horde.call("keys", (Count, f"user-{key}"), amount, PATIENT)

    def meet(self, count):
        eventually(lambda: len(horde.dynamic_supervisor.members("keys")) == count, PATIENT)

    def start(self, first, count):
        """Start keys with the count 1; return how many run in each OS process."""
        places = Counter()

        async def step(key):
            value, place = await self._call(key, 1)
            assert value == 1
            places[place] += 1

        process.await_coroutine(together(step, range(first, first + count)))
        return places

    def begin_traffic(self, count):
        """Add 1 to random keys, with up to 1,000 calls a second."""

        def keys():
            draw = Random(0)
            while self.sending:
                yield draw.randrange(count)

        async def step(key):
            began = time.monotonic()
            try:
                await self._call(key, 1)
                self.answered[key] += 1
            except CallExit:
                self.failed += 1
            self.slowest = max(self.slowest, time.monotonic() - began)
            await asyncio.sleep(CALLERS / 1000)

        self.sending = True
        self.traffic = task.async_(together, step, keys())
        eventually(lambda: self.answered, PATIENT)

    def end_traffic(self, count):
        """Read every key; return the keys that lack a change, the failed calls and the slowest."""
        self.sending, lost = False, []
        task.await_(self.traffic, None)

        async def step(key):
            value, _ = await self._call(key, 0)
            if value < 1 + self.answered[key]:
                lost.append(key)

        process.await_coroutine(together(step, range(count)))
        return len(lost), self.failed, self.slowest

    def stop(self):
        self.attached.close()
        began = time.monotonic()
        self.node.stop(timeout=SHUTDOWN)
        return time.monotonic() - began
