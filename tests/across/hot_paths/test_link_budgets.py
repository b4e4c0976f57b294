"""The budgets of a call on a busy link within one host, in the program of the caller."""

import threading
from contextlib import suppress
from pathlib import Path

import pytest

from otpy import start_node, task
from otpy.testing import Cluster
from tests.across.hot_paths.counting import Calls
from tests.cluster import busy_links

pytestmark = pytest.mark.linux

FAR = "a@127.0.0.1"
TIMES = 200


@pytest.fixture
def calls():
    with Calls() as watching:
        yield watching


@pytest.fixture
def busy_link(otpy_fork_server):
    with (
        Cluster(1, modules=[busy_links], forks=otpy_fork_server) as c,
        start_node("here@127.0.0.1", cookie=c.cookie, directory=c.directory) as node,
        node.attached(),
    ):
        c.call(FAR, busy_links.start)
        busy_links.make_busy(FAR)
        yield


def test_the_functions_of_a_call(calls, busy_link):
    def body():
        for _ in calls.steps():
            busy_links.ping(FAR, 1)

    task.await_(task.async_(body), busy_links.PATIENCE)
    calls.check(66)


def sleeps():
    """Return how often each thread has slept, including those of libzmq."""
    found = {}
    for thread in Path("/proc/self/task").iterdir():
        with suppress(OSError):  # the thread has ended
            status = (thread / "status").read_text()
            found[int(thread.name)] = int(status.split("\nvoluntary_ctxt_switches:")[1].split()[0])
    return found


@pytest.fixture
def earlier_threads():
    """The test's own thread, and those that other tests have left."""
    return set(sleeps())


def test_a_call_wakes_only_the_thread_that_reads_the_reply(earlier_threads, busy_link):
    def woken():
        before = sleeps()
        busy_links.ping(FAR, TIMES)
        often = {id_ for id_, count in sleeps().items() if count - before.get(id_, 0) > TIMES / 2}
        periodic = {one.native_id for one in threading.enumerate() if "watchdog" in one.name}
        return often - periodic - earlier_threads

    assert min(len(woken()) for _ in range(3)) <= 1
