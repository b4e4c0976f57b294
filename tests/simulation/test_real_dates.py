"""A simulation refuses a date from the real clock, and accepts the dates that a test can mean."""

import datetime as module
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from otpy import Cron, GenServer, NotSimulated, Ok, cron, gen_server, horde, supervisor
from otpy.testing import ClusterSimulation

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
FIRED = []


def fire():
    FIRED.append(True)


WAYS = {
    "alarm": horde.set_alarm,
    "task": lambda at: horde.start_task(fire, after=at),
    "timer": lambda at: horde.start_task(Order.close(), after=at),
    "cron.add": lambda at: cron.add("once", fire, at=at),
    "cron.add_many": lambda at: cron.add_many([{"name": "once", "job": fire, "at": at}]),
    "cron.reschedule": lambda at: (
        cron.add("once", fire, "0 0 29 2 *"),
        cron.reschedule("once", at),
    ),
}


class Order(GenServer):
    def init(self, number):
        return Ok({})

    @gen_server.request
    def plan(self, state, way, at):
        try:
            WAYS[way](at)
        except NotSimulated as error:
            return str(error)

    @gen_server.request
    def close(self, state):
        fire()

    def handle_alarm(self, state):
        fire()


@pytest.fixture
def sim():
    FIRED.clear()
    children = [horde.child_spec(name="shop", store="sqlite:///shop.db"), (Cron, {"jobs": [fire]})]
    made = ClusterSimulation(1, ("a@sim",), start=lambda: supervisor.start_link(children))
    with closing(made):
        made.let_pass(1)
        yield made


def refusal(sim, at, way="alarm"):
    return sim.run(horde.call, "shop", (Order, 1), Order.plan(way, at))


def simulated_now(sim):
    return sim.run(lambda: module.datetime.now(module.UTC))


def real_now():
    return datetime.now(UTC).replace(microsecond=123_457)


@pytest.mark.parametrize("way", WAYS)
def test_a_real_date_is_refused_and_the_advice_works(sim, way):
    assert "Write `import datetime`" in refusal(sim, real_now() + HOUR, way)
    assert len(sim.sched.sandbox.refused) == 1  # so ``simulate`` fails, although it was caught
    assert refusal(sim, simulated_now(sim) + HOUR, way) is None
    sim.let_pass(10)
    assert FIRED == []
    sim.jump_clock(HOUR)
    sim.let_pass(70)
    assert FIRED == [True]


def test_a_rounded_or_distant_real_date_is_refused(sim):
    assert refusal(sim, real_now().replace(hour=9, minute=0, second=0, microsecond=0) + DAY)
    assert refusal(sim, real_now() + 730 * DAY)


@pytest.mark.parametrize("days", [-400, 400])
def test_a_real_date_is_refused_after_a_jump(sim, days):
    sim.jump_clock(real_now().replace(microsecond=0) + days * DAY)
    assert refusal(sim, real_now() + HOUR)


def test_a_jump_to_the_real_time_makes_real_dates_work(sim):
    began = real_now()
    sim.jump_clock(began)
    assert refusal(sim, datetime.now(UTC) + HOUR) is None
    sim.jump_clock(30 * DAY)
    assert refusal(sim, began + DAY) is None


def test_fixed_dates_are_accepted(sim):
    next_year = datetime(real_now().year + 2, 1, 1, tzinfo=UTC)
    for at in (next_year, datetime(2020, 1, 1, tzinfo=UTC), datetime.max.replace(tzinfo=UTC)):
        assert refusal(sim, at) is None


def test_a_simulated_date_may_fall_on_the_real_day(sim):
    sim.jump_clock(real_now().replace(microsecond=0) - 365 * DAY)
    sim.let_pass(0.25)
    subscribed = simulated_now(sim)
    sim.let_pass(0.125)
    assert refusal(sim, subscribed + 365 * DAY) is None
