"""Requests on free-threaded Python: their budgets, and the locks that they must not touch.

That build spins before it sleeps on a lock, and a lock that all callers share would limit a node to
a few cores. Its budgets are higher, because some work that C does elsewhere is done in Python.
"""

import threading
from _thread import LockType, RLock
from collections import Counter
from functools import partial

import pytest

from otpy import GenServer, Ok, gen_server, horde, process, start_node, supervisor, task
from otpy.testing import Cluster
from tests.across.hot_paths.counting import ROUNDS, STEPS, Calls
from tests.cluster import busy_links
from tests.helpers.free_threads import needs_free_threads

pytestmark = [needs_free_threads, pytest.mark.otpy_leaves_processes]
PATIENCE = 60.0  # seconds
FAR = "a@127.0.0.1"
# These functions only try a lock, and never wait for it.
ONLY_TRYING = {"SchedulerPoller.serve", "Workers.borrow"}


class Count(GenServer):
    def init(self, arg):
        return Ok([0])

    @gen_server.request
    def add(self, state):
        state[0] += 1

    @gen_server.request
    def thread_id(self, state):
        return threading.get_native_id()


class GreenCount(Count, green=True):
    pass


class CallsAndLocks(Calls):
    """Also watches the locks that each thread takes."""

    def __init__(self):
        super().__init__()
        self.taken = []  # each lock, with the thread that has taken it
        self._acquirers = set()  # code that calls ``acquire`` of a plain lock, as ``Event`` does

    def _note(self, frame, event, arg):
        super()._note(frame, event, arg)
        lock = getattr(arg, "__self__", None) if event == "c_call" else None
        if isinstance(lock, LockType | RLock) and (seen := self._seen) is not None:
            self.taken.append((lock, threading.get_native_id()))
            may_wait = arg.__name__ == "acquire" and frame.f_code.co_qualname not in ONLY_TRYING
            if may_wait and isinstance(lock, LockType):
                self._acquirers.add(frame.f_code)
                seen.append(frame.f_code)

    def check(self, budget):
        """Check that no thread waits on a lock, and that the calls stay within ``budget``.

        There is no lower bound, because threads on different cores may never have to sleep.
        """
        seen = self.of_a_round()
        assert self._acquirers.intersection(seen) == set()
        assert 0 < len(seen) / STEPS <= budget, Counter(code.co_qualname for code in seen)


@pytest.fixture(autouse=True)  # so that it precedes the threads of the node
def calls():
    with CallsAndLocks() as watching:
        yield watching


def repeat(calls, step):
    """Run all rounds of ``step`` in a new process, and return the id of its thread."""

    def body():
        for _ in calls.steps():
            step()
        return threading.get_native_id()

    return task.await_(task.async_(body), PATIENCE)


@pytest.mark.parametrize(("kind", "budget"), [(Count, 39), (GreenCount, 52)])
def test_a_call(calls, node, kind, budget):
    repeat(calls, partial(gen_server.call, gen_server.start(kind, 0), kind.add(), PATIENCE))
    calls.check(budget)


def test_a_timer(calls, node):
    def step():
        process.send_after(process.self_pid(), "due", 0.001)
        process.receive(str)

    repeat(calls, step)
    calls.check(66)


def test_a_save(calls, start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="keys", store=f"sqlite:///{tmp_path}/keys.db"))
    repeat(calls, partial(horde.call, "keys", (Count, 1), Count.add(), PATIENCE))
    calls.check(310)


@pytest.mark.linux
def test_a_call_to_another_node(calls, otpy_fork_server):
    with (
        Cluster(1, modules=[busy_links], forks=otpy_fork_server) as c,
        start_node("here@127.0.0.1", cookie=c.cookie, directory=c.directory) as node,
        node.attached(),
    ):
        c.call(FAR, busy_links.start)
        busy_links.make_busy(FAR)
        repeat(calls, partial(busy_links.ping, FAR, 1))
        calls.check(75)


@pytest.mark.parametrize("by", ["pid", "name", "key"])
def test_the_calls_of_two_pairs_share_no_lock(calls, node, by):
    def locks_of_a_pair(name):
        if by == "key":
            call = partial(horde.call, "keys", (Count, name))
        else:
            pid = gen_server.start(Count, 0, name=name)
            call = partial(gen_server.call, pid if by == "pid" else name)
        pair = {
            call(Count.thread_id(), PATIENCE),
            repeat(calls, partial(call, Count.add(), PATIENCE)),
        }
        uses = Counter(lock for lock, thread in calls.taken if thread in pair)
        return {lock for lock, times in uses.items() if times >= ROUNDS * STEPS}

    supervisor.start_link([horde.child_spec(name="keys")])
    first, second = locks_of_a_pair("first"), locks_of_a_pair("second")
    assert first
    assert first & second == set()
