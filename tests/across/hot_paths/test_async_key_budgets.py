"""The budgets of messages to a key with async callbacks.

Such a key needs a greenlet for code that may wait for the store. That costs more than the rest of a
cast, so a key without a store must not use one.
"""

import pytest

from otpy import GenServer, Ok, aio, gen_server, horde, self_pid, task
from otpy._runtime._current import SyncCode
from tests.across.hot_paths.counting import Calls

PATIENCE = 60.0  # seconds
STORE = "sqlite:///keys.db"


class Counter(GenServer):
    def init(self, key):
        return Ok([0])

    @gen_server.request
    async def add(self, state):
        state[0] += 1

    @gen_server.request(read_only=True)
    async def pid(self, state):
        return self_pid()


class SavedCounter(Counter):
    def load_state(self, key):
        return None

    def save_state(self, key, state, version):
        return True


@pytest.fixture(autouse=True)  # so that it precedes the threads of the node
def calls():
    with Calls() as watching:
        yield watching


@pytest.mark.parametrize(
    ("cls", "options", "budget"),
    [
        pytest.param(Counter, {}, 385, id="in memory"),
        pytest.param(Counter, {"idle_timeout": 3600}, 385, id="idle_timeout"),
        pytest.param(SavedCounter, {"save_interval": 3600}, 820, id="save_state"),
        pytest.param(Counter, {"store": STORE, "save_interval": 3600}, 1130, id="table"),
    ],
)
@pytest.mark.every_case
def test_ten_casts_and_a_call(calls, start_supervised, tmp_path, monkeypatch, cls, options, budget):
    async def body():
        server = await aio.horde.call("counters", (cls, 1), cls.pid(), PATIENCE)
        for _ in calls.steps():
            for _ in range(10):
                gen_server.cast(server, cls.add())
            await aio.call(server, cls.pid(), PATIENCE)

    monkeypatch.chdir(tmp_path)
    start_supervised(horde.child_spec(name="counters", **options))
    task.await_(task.async_(body), PATIENCE)
    calls.check(budget)


def test_stopping_keys_do_not_make_a_greenlet_each(start_supervised, tmp_path, monkeypatch):
    """A node may have to stop thousands of keys within its deadline."""
    made = []
    create = SyncCode.__init__

    def counted(code, run):
        made.append(None)
        create(code, run)

    start_supervised(horde.child_spec(name="counters", store=f"sqlite:///{tmp_path}/keys.db"))
    monkeypatch.setattr(SyncCode, "__init__", counted)
    for key in range(30):
        horde.call("counters", (Counter, key), Counter.add(), PATIENCE)
        horde.stop("counters", (Counter, key), PATIENCE)
    assert 0 < len(made) < 10
