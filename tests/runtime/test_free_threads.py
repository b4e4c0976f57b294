"""On free-threaded Python no read raises and no ``Down`` is lost while a node changes."""

import gc
import sys
import threading
from functools import partial

import pytest

from otpy import Down, GenServer, Ok, ets, gen_server, pg, process, registry, self_pid, task
from otpy._inspection.answers import answer
from otpy._runtime._watch.interrupt import frames_of
from tests.helpers import programs
from tests.helpers.free_threads import needs_free_threads
from tests.runtime import changing_stacks, ending_threads

pytestmark = [needs_free_threads, pytest.mark.otpy_leaves_processes]
WRITERS, ROUNDS = 3, 60


class Member(GenServer):
    def init(self, arg):
        registry.register("keys", "members", None)
        pg.join("members", self_pid())
        ets.new("own")
        return Ok(arg)

    def handle_cast(self, request, state):
        pass


def churn(table):
    """Start, fill and kill servers."""
    for number in range(ROUNDS):
        server = gen_server.start(Member, None)
        ref = process.monitor(server)
        ets.insert(table, [((self_pid(), key), number) for key in range(20)])
        for _ in range(100):
            gen_server.cast(server, None)
        process.exit(server, "kill")
        assert process.receive(Down, timeout=30).ref == ref


def read_processes():
    for pid in process.list_():
        process.info(pid)
        process.info(pid, "messages")


def test_everything_can_be_read_while_processes_come_and_go(node):
    registry.start_link(keys="duplicate", name="keys")
    pg.start_link()
    table = ets.new("shared", access="public")
    reads = [
        read_processes,
        process.registered,
        partial(registry.lookup, "keys", "members"),
        partial(registry.count, "keys"),
        partial(pg.get_members, "members"),
        pg.which_groups,
        partial(ets.tab2list, table),
        *(
            partial(answer, question, {})
            for question in ("node", "processes", "tree", "events", "history", "totals")
        ),
    ]
    writers = [task.async_(churn, table) for _ in range(WRITERS)]
    while any(process.alive(writer.pid) for writer in writers):
        for read in reads:
            read()
    task.await_many(writers)


def test_reading_a_stack_collects_no_garbage():
    collectors = []

    def note(phase, info):
        collectors.append(threading.current_thread())

    gc.disable()
    gc.callbacks.append(note)
    try:
        assert frames_of(threading.current_thread())
    finally:
        gc.callbacks.remove(note)
        gc.enable()
    assert threading.current_thread() not in collectors


@pytest.mark.always
@pytest.mark.parametrize("hook", ["plain", "audited"])
def test_reading_stacks_that_change_does_not_crash_python(hook):
    programs.run([sys.executable, changing_stacks.__file__, hook])


@pytest.mark.always
@pytest.mark.parametrize("work", ["crash_a_server", "outlive_a_thread"])
def test_threads_that_end_do_not_crash_python(work):
    programs.run([sys.executable, ending_threads.__file__, work])


def test_no_count_is_lost(node):
    def count():
        for _ in range(20_000):
            node.counts.add("restarts")

    task.await_many([task.async_(count) for _ in range(WRITERS)], 60)
    assert node.counts.restarts == WRITERS * 20_000
