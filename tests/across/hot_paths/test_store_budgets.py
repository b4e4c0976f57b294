"""The budgets of a request to a saved key whose store is idle: calls, and threads that work."""

import pytest

from otpy import GenServer, Ok, gen_server, horde
from otpy._runtime.threads import Parking
from otpy.testing import eventually
from tests.across.hot_paths.counting import Calls
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only

PATIENCE = 60.0  # seconds
pytestmark = only("sqlite", "postgres")


class Counter(GenServer):
    def init(self, key):
        return Ok([0])

    @gen_server.request
    def add(self, state):
        state[0] += 1

    @gen_server.request(read_only=True)
    def read(self, state):
        return state[0]


@pytest.fixture(autouse=True)  # so that it precedes the threads of the node
def calls():
    with Calls() as watching:
        yield watching


@pytest.fixture
def call(db, start_supervised):
    start_supervised(horde.child_spec(name="counters", store=db.url))
    horde.call("counters", (Counter, 1), Counter.add(), PATIENCE)
    return lambda request: horde.call("counters", (Counter, 1), request, PATIENCE)


@pytest.mark.parametrize(("method", "budget"), [(Counter.read, 136), (Counter.add, 285)])
def test_the_calls_of_a_request(calls, call, method, budget):
    for _ in calls.steps():
        call(method())
    calls.check(budget)


def test_a_checked_read_wakes_only_its_key_and_its_caller(call, monkeypatch):
    woken = set()
    wake = Parking.wake

    def noted(proc):
        woken.add(proc.pid)
        wake(proc)

    def wakes_two():
        woken.clear()
        for _ in range(10):
            call(Counter.read())
        return len(woken) == 2

    monkeypatch.setattr(Parking, "wake", noted)
    eventually(wakes_two, PATIENCE)  # the horde's periodic work wakes a worker now and then
