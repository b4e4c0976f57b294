"""A key's process leaves no cycle of objects, which after ``gc.freeze()`` would never be freed."""

import asyncio
import gc
import logging
import threading
import weakref
from collections import Counter
from contextlib import suppress

import pytest

from otpy import (
    CallExit,
    GenServer,
    NoReply,
    Ok,
    StartError,
    Stop,
    aio,
    gen_server,
    horde,
    process,
    self_pid,
    supervisor,
    task,
)
from otpy._runtime.scheduler import GreenProcess
from otpy.horde import dynamic_supervisor
from otpy.testing import eventually
from tests.helpers.nodes import cluster as cluster
from tests.horde.carts import Store, horde_spec

KEYS = 20
TIMEOUT = 30.0
STARTED = []  # the pids of all servers
SERVERS = weakref.WeakValueDictionary()  # the instances that are in memory, by pid
GATE = threading.Barrier(2)  # where an offloaded call meets the test


class Plain(GenServer, green=True):
    def init(self, key):
        STARTED.append(self_pid())
        SERVERS[self_pid()] = self
        if key == "broken":
            raise RuntimeError(key)
        return Ok([])

    @gen_server.request
    def add(self, items):
        items.append(1)
        return self_pid()

    @gen_server.request(read_only=True)
    def count(self, items):
        return len(items)

    @gen_server.request
    def plan(self, items):
        horde.set_alarm(3600)
        horde.start_task(abs, -1, then=Plain.note)

    @gen_server.request
    def note(self, items, value):
        items.append(value)

    def handle_alarm(self, items):
        pass

    def handle_call(self, request, from_, items):
        if request == "crash":
            raise RuntimeError(request)
        if request == "last":
            return Stop("normal", items, reply="bye")
        task.start_link(gen_server.reply, from_, "from a task")
        return NoReply()


class OnThread(Plain, green=False):
    pass


class Awaiting(Plain):
    async def handle_call(self, request, from_, items):
        await asyncio.sleep(0)
        return super().handle_call(request, from_, items)


class Restarted(OnThread, restart="transient", every=3600, max_queue=100):
    def handle_tick(self, items):
        pass


class Offloading(Plain):
    def handle_cast(self, request, items):
        process.blocking(lambda: [GATE.wait(TIMEOUT) for _ in ("has begun", "may end")])


class SelfSaving(Store, Plain):
    pass


every_kind = pytest.mark.parametrize(
    ("cls", "has_table"),
    [
        (Plain, False),
        (OnThread, False),
        (Awaiting, False),
        (SelfSaving, False),
        (Plain, True),
        (OnThread, True),
        (Awaiting, True),
        (Restarted, True),
    ],
)


@pytest.fixture(autouse=True)
def _without_collections_and_log():
    Store.reset()
    STARTED.clear()
    logging.disable()  # records hold exceptions
    gc.collect()
    gc.freeze()  # the node of an earlier test may become garbage only during this one
    gc.disable()
    yield
    gc.enable()
    logging.disable(logging.NOTSET)


def keys(folder, has_table, **options):
    store = f"sqlite:///{folder}/keys.db" if has_table else None
    return horde_spec("keys", store, **options)


def start(child):
    process.unlink(supervisor.start_link([child]))


def use(child, has_table):
    """Make the key create each of the helpers that its loop can have, and return its pid."""
    horde.call("keys", child, "delegate", TIMEOUT)
    if has_table:
        horde.call("keys", child, Plain.plan(), TIMEOUT, request_id="first")
        assert 1 in horde.watch("keys", child, Plain.count(), timeout=TIMEOUT)
    return horde.call("keys", child, Plain.add(), TIMEOUT)


async def crash(child):
    with suppress(CallExit):
        await aio.horde.call("keys", child, "crash", TIMEOUT)


def end(child, has_table, how):
    pid = use(child, has_table)
    with suppress(CallExit):
        match how:
            case "stop":
                horde.stop("keys", child)
            case "kill":
                process.exit(pid, "kill")
            case "crash" | "last":
                horde.call("keys", child, how, TIMEOUT)
            case "crash in an async call":
                asyncio.run(crash(child))
    return pid


def assert_freed(pids):
    """Check that the collector has nothing to free. The node may still know the latest few."""
    eventually(lambda: sum(pid in SERVERS for pid in pids) <= 2, TIMEOUT)
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        gc.collect()
        garbage = Counter(type(one) for one in gc.garbage)
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    own = {kind.__name__: n for kind, n in garbage.items() if kind.__module__.startswith("otpy.")}
    assert max(own.values(), default=0) < len(pids) / 2, own


@pytest.mark.parametrize("how", ["idle", "stop", "last", "crash", "crash in an async call", "kill"])
@every_kind
def test_a_key_that_has_ended_leaves_no_cycle(start_supervised, tmp_path, cls, has_table, how):
    start_supervised(keys(tmp_path, has_table, idle_timeout=0.2 if how == "idle" else None))
    gc.collect()
    assert_freed([end((cls, key), has_table, how) for key in range(KEYS)])


@pytest.mark.parametrize("has_table", [False, True])
def test_a_key_that_is_killed_in_an_offloaded_call_leaves_no_cycle(
    start_supervised, tmp_path, has_table
):
    start_supervised(keys(tmp_path, has_table))
    gc.collect()
    pids = [use((Offloading, key), has_table) for key in range(KEYS)]
    for key, pid in enumerate(pids):
        horde.cast("keys", (Offloading, key), "offload")
        GATE.wait(TIMEOUT)
        process.exit(pid, "kill")
        eventually(lambda pid=pid: pid not in SERVERS, TIMEOUT)
        GATE.wait(TIMEOUT)

    def in_memory():  # the node keeps such processes for longer than their servers
        return sum(type(one) is GreenProcess and one.pid in pids for one in gc.get_objects())

    eventually(lambda: in_memory() < KEYS / 2, TIMEOUT)
    assert_freed(pids)


@every_kind
def test_a_key_whose_init_fails_leaves_no_cycle(start_supervised, tmp_path, cls, has_table):
    start_supervised(keys(tmp_path, has_table))
    gc.collect()
    for _ in range(KEYS):
        with suppress(StartError):
            horde.call("keys", (cls, "broken"), Plain.add(), TIMEOUT)
    assert_freed(STARTED)


@every_kind
def test_a_key_that_has_moved_leaves_no_cycle(cluster, tmp_path, cls, has_table):
    a, b = cluster.start("ab").nodes.values()
    a.run(start, keys(tmp_path, has_table))
    children = [(cls, key) for key in range(3 * KEYS)]
    pids = [a.run(use, child, has_table) for child in children]
    b.run(start, keys(tmp_path, has_table))
    eventually(lambda: len(a.run(dynamic_supervisor.members, "keys")) == 2, TIMEOUT)
    gc.collect()

    def has_moved_some():
        a.run(dynamic_supervisor.redistribute, "keys")
        return sum(pid not in a.procs for pid in pids) >= KEYS

    eventually(has_moved_some, TIMEOUT)
    now = [a.run(horde.call, "keys", child, Plain.add(), TIMEOUT) for child in children]
    assert_freed([pid for pid in pids if pid not in now])
