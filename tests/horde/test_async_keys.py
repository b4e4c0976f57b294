"""The loop of an async key waits for its store, but the key's callbacks still must not block."""

import gc
import weakref
from queue import SimpleQueue

import pytest

from otpy import GenServer, NoReply, Ok, Reply, WouldBlockLoop, gen_server, horde, process
from otpy._runtime._current import has_gil
from otpy.testing import eventually
from tests.horde.carts import horde_spec

PATIENCE = 60.0  # seconds
NOTES = SimpleQueue()
CALLBACKS = {"init", "handle_continue", "handle_call", "handle_cast", "handle_info", "read"}


def try_to_block(callback):
    try:
        process.sleep(0.001)
    except WouldBlockLoop:
        NOTES.put((callback, "refused"))
    else:
        NOTES.put((callback, "blocked"))


def nothing():
    pass


class Blocker(GenServer):
    """One async method makes the whole class async, so the plain methods run on the event loop."""

    @gen_server.request
    async def coroutine(self, state):
        try_to_block("coroutine")
        return process.self_pid()

    def init(self, key):
        try_to_block("init")
        return Ok([0], continue_="first")

    def handle_continue(self, arg, state):
        try_to_block("handle_continue")

    def handle_call(self, request, from_, state):
        try_to_block("handle_call")
        state[0] += 1
        return Reply(None, continue_="after a reply")

    def handle_cast(self, request, state):
        try_to_block("handle_cast")
        process.send(process.self_pid(), "info")
        return NoReply()

    def handle_info(self, message, state):
        try_to_block("handle_info")

    @gen_server.request(read_only=True)
    def read(self, state):
        try_to_block("read")

    def terminate(self, reason, state):
        try_to_block("terminate")


class CallbackBlocker(Blocker):
    def load_state(self, key):
        return None

    def save_state(self, key, state, version):
        return True


class TableBlocker(Blocker):
    @gen_server.request
    def plan(self, state):
        try_to_block("plan")
        horde.set_alarm(0)
        horde.start_task(nothing, then=TableBlocker.then)

    @gen_server.request
    def then(self, state, result):
        try_to_block("then")

    def handle_alarm(self, state):
        try_to_block("handle_alarm")


@pytest.fixture(autouse=True)
def no_earlier_notes():
    while not NOTES.empty():
        NOTES.get()


def expect_refusals(callbacks):
    missing = set(callbacks)
    while missing:
        callback, outcome = NOTES.get(timeout=PATIENCE)
        assert outcome == "refused", callback
        missing.discard(callback)


@pytest.mark.every_case
@pytest.mark.parametrize("cls", [Blocker, CallbackBlocker, TableBlocker])
def test_a_blocking_call_raises_in_each_callback(start_supervised, tmp_path, cls):
    store = f"sqlite:///{tmp_path}/keys.db" if cls is TableBlocker else None
    start_supervised(horde_spec("keys", store))
    for request in ("call", cls.read(), cls.coroutine()):
        horde.call("keys", (cls, 1), request, PATIENCE)
    horde.cast("keys", (cls, 1), "cast")
    expect_refusals({*CALLBACKS, "coroutine"})
    horde.stop("keys", (cls, 1), timeout=PATIENCE)
    expect_refusals({"terminate"})


def test_a_blocking_call_raises_for_alarms_tasks_and_watchers(start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="keys", store=f"sqlite:///{tmp_path}/keys.db"))
    horde.call("keys", (TableBlocker, 1), TableBlocker.plan(), PATIENCE, request_id="first")
    expect_refusals({"plan", "handle_alarm", "then"})
    next(horde.watch("keys", (TableBlocker, 1), TableBlocker.read(), timeout=PATIENCE))
    expect_refusals({"read"})


@pytest.mark.parametrize("cls", [Blocker, CallbackBlocker, TableBlocker])
@pytest.mark.every_case
@pytest.mark.skipif(not has_gil(), reason="Python may postpone freeing what threads have shared")
def test_a_stopped_key_is_freed_without_a_garbage_collection(node, start_supervised, tmp_path, cls):
    store = f"sqlite:///{tmp_path}/keys.db" if cls is TableBlocker else None
    start_supervised(horde_spec("keys", store))
    pid = horde.call("keys", (cls, 1), cls.coroutine(), PATIENCE)
    server = weakref.ref(node.procs[pid].server.module)
    gc.disable()
    try:
        horde.stop("keys", (cls, 1), timeout=PATIENCE)
        eventually(lambda: server() is None, 20)
    finally:
        gc.enable()
