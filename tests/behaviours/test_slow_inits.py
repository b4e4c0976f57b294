"""An ``init`` that runs for ten seconds gets one warning with its stack."""

import logging

import pytest

from otpy import Agent, GenServer, GenStatem, Global, Ok, Supervisor, aio, election, process
from otpy import supervisor as supervisors
from tests.helpers.simulations import begin, problems
from tests.helpers.simulations import simulated as simulated

A = "a@sim"


def consume():
    process.sleep(100)


class Consumer(GenServer):
    def init(self, arg):
        consume()
        return Ok(None)


class GreenConsumer(Consumer, green=True):
    pass


class AsyncConsumer(GenServer):
    async def init(self, arg):
        await aio.sleep(100)
        return Ok(None)


class Machine(GenStatem, callback_mode="state_functions"):
    def init(self, arg):
        consume()


class Tree(Supervisor):
    def init(self, arg):
        return supervisors.init([Consumer])


def warnings(caplog):
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]


@pytest.mark.parametrize(
    ("child", "name"),
    [
        *((cls, cls.__name__) for cls in (Consumer, GreenConsumer, AsyncConsumer, Machine)),
        (Tree, "Consumer"),
        ((Agent, consume), "Agent"),
    ],
)
def test_a_slow_init_gets_one_warning_and_is_no_problem(simulated, caplog, child, name):
    sim = simulated(1)
    begin(sim, A, child)
    sim.let_pass(9)
    assert warnings(caplog) == []
    sim.let_pass(60)
    [warning] = warnings(caplog)
    assert warning.startswith("init of ")
    assert f"{name} (" in warning
    assert "test_slow_inits.py" in warning
    assert problems(sim, A) == {}


def test_the_slow_init_of_a_singleton_is_still_the_problem_and_nothing_more(simulated, caplog):
    sim = simulated(1)
    begin(sim, A, type("Singleton", (Consumer,), {}, name=Global("one")))
    sim.let_pass(20)
    assert [*problems(sim, A)] == ["callback_stalled"]
    assert len(warnings(caplog)) == 1


def test_a_stall_limit_announces_a_slow_init(simulated, caplog):
    sim = simulated(1)
    begin(sim, A, type("Loader", (Consumer,), {}, stall_limit=600))
    sim.let_pass(120)
    assert warnings(caplog) == []


def test_a_supervisor_that_waits_for_a_migration_gets_no_warning(simulated, caplog):
    sim = simulated(1)
    begin(sim, A, election.once(Global("migration"), consume))
    sim.let_pass(120)
    assert warnings(caplog) == []
