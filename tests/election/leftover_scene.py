"""The stage for the tests of the warning about work that outlives a term."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from otpy import election, supervisor
from otpy._runtime._ending import leftovers
from otpy.testing import eventually

LONG = 3600.0  # seconds


class Scene:
    """Elects children, and lets the test decide when the grace period for leftovers is over."""

    def __init__(self, node, caplog):
        self.node = node
        self.caplog = caplog
        self.store = election.Memory("job", ttl=LONG)
        self.started = threading.Event()
        self.kept = []  # what a library would keep in a global variable
        self.pool = ThreadPoolExecutor(thread_name_prefix="pool-of-connections")
        self.waiting = []  # the searches that wait for the end of their grace period
        self.grace = None  # the seconds that the latest search would have waited
        self.finished = []

    def elect(self, child, chosen=None, **options):
        spec = supervisor.child_spec(child, election=chosen or self.store, **options)
        return supervisor.start_link([spec])

    def stop(self, tree):
        assert self.started.wait(30)
        supervisor.stop(tree)

    def start_scheduler(self):
        self.kept.append(asyncio.ensure_future(tick_forever()))
        self.started.set()

    def warnings(self, terms=1):
        """End the grace periods of that many terms, and return the warnings."""
        for _ in range(terms):
            eventually(lambda: self.waiting)
            self.waiting.pop(0)()
            eventually(lambda: self.finished)
            self.finished.clear()
        leftovers.LOG.warning("end of the search")
        eventually(lambda: "end of the search" in self.caplog.text)
        return [text for text in self.caplog.messages if "cannot stop" in text]


@contextmanager
def scene_on(node, caplog, monkeypatch):
    made = Scene(node, caplog)
    call_later, warn = node.timers.call_later, leftovers.Leftovers._warn

    def hold_back(seconds, action):
        if getattr(action, "__name__", "") == "_search_next_loop":
            made.grace = seconds
            made.waiting.append(action)
        else:
            call_later(0.01 if seconds == leftovers.POLL_INTERVAL else seconds, action)

    monkeypatch.setattr(node.timers, "call_later", hold_back)
    monkeypatch.setattr(leftovers.Leftovers, "_warn", lambda self: made.finished.append(warn(self)))
    yield made
    made.pool.shutdown()
    for work in made.kept:
        with suppress(RuntimeError):  # the test had a loop of its own
            work.get_loop().call_soon_threadsafe(work.cancel)


async def tick_forever():
    while True:
        await asyncio.sleep(LONG)


async def forever():
    await asyncio.Event().wait()
