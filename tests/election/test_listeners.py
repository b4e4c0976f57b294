"""Blocking code is interrupted as soon as its term is lost, and in time for a graceful stop."""

import queue
import threading
import time
from contextlib import contextmanager
from functools import partial

import pytest

from otpy import (
    GenServer,
    Global,
    Leader,
    Ok,
    ProcessExit,
    Supervisor,
    Task,
    election,
    gen_server,
    global_,
    horde,
    process,
    self_pid,
    supervisor,
    task,
)
from otpy.testing import eventually
from tests.election.fixtures import lose

LONG = 60.0  # seconds
SOON = 4.0  # seconds; less than every limit after which otpy would kill the code anyway
NAME = Global("feed")


class Feed:
    """A source of items, and the code that listens to it. Only the first listener gets items."""

    def __init__(self):
        self.items = queue.SimpleQueue()
        self.store = election.Memory("feed", election.MemoryServer(), ttl=LONG)
        self.pids = []
        self.handled = []
        self.cleaned = []
        self.is_over = False

    def begins(self):
        self.pids.append(self_pid())
        return len(self.pids) == 1

    def busy(self):
        if not self.begins():
            process.receive()
        try:
            while not self.is_over:
                time.sleep(0.01)
        finally:
            self.clean("finally")

    def idle(self):
        if not self.begins():
            process.receive()
        try:
            for item in iter(self.items.get, None):
                self.handled.append(item)
        finally:
            self.clean("finally")

    def clean(self, what):
        """Loop and call functions for long enough to be interrupted, if that were allowed."""
        for _ in range(20):
            self.pause()
        self.cleaned.append(what)

    def pause(self):
        time.sleep(0.01)


@pytest.fixture
def feed(node):
    node.orphan_grace = LONG
    made = Feed()
    yield made
    made.is_over = True
    made.items.put(None)


def server(listen, feed, **options):
    class Listener(GenServer, **options):
        def init(self, arg):
            return Ok(None, continue_="listen")

        def handle_continue(self, arg, state):
            listen()

    return Listener


def tidy_server(listen, feed, **options):
    class Tidy(server(listen, feed), **options):
        def terminate(self, reason, state):
            feed.clean("terminate")

    return Tidy


def trapping_server(listen, feed, **options):
    class Trapping(tidy_server(listen, feed), **options):
        def init(self, arg):
            process.flag(trap_exit=True)
            return super().init(arg)

        def handle_info(self, message, state):
            pass

    return Trapping


def trapping_task(listen, feed):
    def run():
        process.flag(trap_exit=True)
        listen()

    return Task, run


def tree(listen, feed, **options):
    class Tree(Supervisor, **options):
        def init(self, arg):
            return supervisor.init([(Task, listen)])

    return Tree


def starter(listen, feed, **options):
    class Starter(GenServer, **options):
        def init(self, arg):
            process.flag(trap_exit=True)
            task.start_link(listen)
            return Ok(None)

        def handle_info(self, message, state):
            pass

    return Starter


CHILDREN = {
    "task": lambda listen, feed: (Task, listen),
    "trapping task": trapping_task,
    "server": server,
    "tidy server": tidy_server,
    "trapping server": trapping_server,
    "tree": tree,
    "starter": starter,
}


def elect(feed, child, **options):
    top = supervisor.start_link([supervisor.child_spec(child, election=feed.store, **options)])
    eventually(lambda: feed.pids)
    return top


def expected_cleanup(kind):
    return ["finally", "terminate"] if kind in ("tidy server", "trapping server") else ["finally"]


@pytest.mark.parametrize("kind", CHILDREN)
def test_an_elected_child_is_interrupted_when_its_term_is_lost(feed, kind):
    elect(feed, CHILDREN[kind](feed.busy, feed), shutdown=LONG)
    lose(feed.store)
    eventually(lambda: feed.cleaned == expected_cleanup(kind), timeout=SOON)


@pytest.mark.parametrize("kind", ["server", "trapping server", "tree", "starter"])
@pytest.mark.parametrize("name", [NAME, Global("feed", quorum=1)], ids=["lock", "quorum"])
def test_the_code_of_a_holder_is_interrupted_when_its_name_is_lost(feed, kind, name):
    top = supervisor.start_link([CHILDREN[kind](feed.busy, feed, name=name)])
    eventually(lambda: feed.pids, timeout=LONG)
    global_.unregister_name("feed")
    eventually(lambda: feed.cleaned[:2] == expected_cleanup(kind), timeout=SOON)
    feed.is_over = True
    assert process.alive(top)


FEEDS = []  # a horde's child specification cannot contain an object


def listen_to_last_feed():
    FEEDS.pop().busy()


def test_the_child_of_a_horde_is_interrupted_when_it_loses_a_conflict(feed):
    supervisor.start_link([horde.dynamic_supervisor.child_spec(name="feeds")])
    FEEDS.append(feed)
    pid = horde.dynamic_supervisor.start_child("feeds", (Task, listen_to_last_feed))
    eventually(lambda: feed.pids)
    process.exit(pid, ("name_conflict", ("feed", None), "registry", self_pid()))
    eventually(lambda: feed.cleaned, timeout=SOON)


@pytest.mark.parametrize("is_busy", [False, True])
def test_the_task_of_a_leader_is_interrupted_and_the_leader_lives_on(feed, is_busy):
    may_return = threading.Event()

    class Starter(Leader, election=feed.store):
        def elected(self, state, lease):
            task.start_link(feed.busy)
            may_return.wait(LONG * is_busy)

    [child] = supervisor.which_children(supervisor.start_link([Starter]))
    eventually(lambda: feed.pids)
    lose(feed.store)
    try:
        eventually(lambda: feed.cleaned, timeout=SOON)
    finally:
        may_return.set()
    assert process.alive(child.pid)


def in_finally(clean):
    try:
        pass
    finally:
        clean()


def in_finally_after_an_error(clean):
    try:
        raise ProcessExit("shutdown") from None
    finally:
        clean()


def in_exit(clean):
    @contextmanager
    def cleaning():
        yield
        clean()

    with cleaning():
        pass


def in_handler(clean):
    try:
        raise ProcessExit("shutdown")
    except ProcessExit:
        clean()


@pytest.mark.parametrize("place", [in_finally, in_finally_after_an_error, in_exit, in_handler])
def test_cleanup_that_is_under_way_is_finished(node, feed, place):
    def clean():
        feed.begins()
        while not node.interruptions.has_armed(feed.pids[0]):
            feed.pause()
        feed.clean("cleanup")

    def listen():
        place(clean)
        feed.clean("further work")

    elect(feed, (Task, listen))
    lose(feed.store)
    eventually(lambda: not process.alive(feed.pids[0]))
    assert feed.cleaned == ["cleanup"]


def test_an_idle_listener_takes_no_further_item_and_does_not_hold_up_the_next_term(feed):
    elect(feed, (Task, feed.idle), shutdown=LONG)
    feed.store.server.delete("feed")
    eventually(lambda: len(feed.pids) == 2, timeout=SOON)
    feed.items.put("late")
    eventually(lambda: feed.cleaned)
    assert feed.handled == []


@pytest.mark.parametrize("kind", ["child", "leader"])
def test_a_node_is_not_elected_beside_its_own_hanging_thread(node, kind):
    node.orphan_grace = 0.05
    feed, may_return = Feed(), threading.Event()
    store = election.Memory("feed", election.MemoryServer(), ttl=0.5)

    def hang():
        if feed.begins():
            election.resign()
            may_return.wait(LONG)
        process.receive()

    class Starter(Leader, election=store):
        def elected(self, state, lease):
            task.start_link(hang)

    child = supervisor.child_spec((Task, hang), election=store, shutdown=0.05)
    supervisor.start_link([child if kind == "child" else Starter])
    try:
        eventually(lambda: any(x["kind"] == "orphan_running" for x in node.problems.current()))
        would_be_elected = node.clock.now() + 1.5
        eventually(lambda: node.clock.now() > would_be_elected)
        assert len(feed.pids) == 1
    finally:
        may_return.set()
    eventually(lambda: len(feed.pids) == 2)


@pytest.mark.parametrize("kind", ["task", "tidy server", "tree"])
def test_a_graceful_stop_interrupts_a_loop_before_the_child_would_be_killed(feed, kind, caplog):
    child = CHILDREN[kind](feed.busy, feed)
    supervisor.stop(elect(feed, child, **({} if kind == "tree" else {"shutdown": 4})))
    assert feed.cleaned == expected_cleanup(kind)
    assert "killed" not in caplog.text


def test_a_graceful_stop_does_not_take_a_cast_for_a_listener(node, feed, caplog):
    class Worker(GenServer, name=NAME, shutdown=1):
        def handle_cast(self, request, state):
            feed.busy()

    node.orphan_grace = 0.05
    top = supervisor.start_link([Worker])
    gen_server.cast(NAME, "work")
    eventually(lambda: feed.pids)
    supervisor.stop(top)
    assert "killed" in caplog.text


def test_a_graceful_stop_lets_a_listener_handle_the_item_that_it_takes(node, feed):
    def handle(item):
        for part in item:
            feed.handled.append(part)

    def listen():
        feed.begins()
        for item in iter(feed.items.get, None):
            handle(item)

    def send_late():
        eventually(partial(node.interruptions.has_armed, feed.pids[0]), timeout=LONG)
        feed.items.put("ab")
        feed.items.put("cd")

    top = elect(feed, (Task, listen), shutdown=4)
    task.start(send_late)
    supervisor.stop(top)
    assert feed.handled == ["a", "b"]
