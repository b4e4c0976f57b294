"""The log explains a state that a restart reuses."""

from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from otpy import (
    DynamicSupervisor,
    GenServer,
    GenStatem,
    Global,
    Ok,
    dynamic_supervisor,
    gen_server,
    gen_statem,
    horde,
    process,
    sys,
)
from otpy.supervisor import child_spec
from tests.helpers.simulations import begin
from tests.helpers.simulations import simulated as simulated

A = "a@sim"
HINT = "a restart gets the same object with all its changes"


class Stock(GenServer, name="stock"):
    def handle_info(self, message, state):
        raise KeyError(message)


class GreenStock(Stock, green=True, hide_state=True):
    pass


class AsyncStock(Stock):
    async def init(self, arg):
        return Ok(arg["shelf"])


class BuiltInInit(Stock):
    def init(self, arg):
        return Ok(list(arg))


class BuiltInStartLink(Stock):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, [])


class Door(GenStatem, name="stock"):
    callback_mode = "handle_event_function"

    def init(self, arg):
        return gen_statem.Ok("open", arg)

    def handle_event(self, kind, content, state, data):
        raise KeyError(content)


class Shelf:
    pass


@dataclass(frozen=True)
class Frozen:
    items: object


def crash(sim, caplog):
    sim.call(A, process.send, "stock", "sofa")
    sim.let_pass(1)
    [report] = [text for text in caplog.messages if "raised KeyError" in text]
    return report


@pytest.mark.parametrize(
    "child",
    [
        (Stock, Shelf()),
        (Stock, Frozen([])),
        (GreenStock, {}),
        (AsyncStock, {"shelf": []}),
        (Door, []),
        {"id": 1, "start": (partial(gen_server.start_link, Stock, []), ())},
        child_spec((Stock, []), election=Global("shop")),
    ],
)
def test_a_crash_report_says_that_a_restart_reuses_the_state(simulated, caplog, child):
    begin(sim := simulated(1), A, child)
    assert HINT in crash(sim, caplog)


@pytest.mark.parametrize(
    ("parent", "module"),
    [
        ((DynamicSupervisor, {"name": "shop"}), dynamic_supervisor),
        (horde.child_spec(name="shop"), horde.dynamic_supervisor),
    ],
)
def test_that_is_true_of_a_dynamic_child_too(simulated, caplog, parent, module):
    begin(sim := simulated(1), A, parent)
    sim.call(A, module.start_child, "shop", (Stock, []))
    state = sim.call(A, sys.get_state, "stock")
    assert HINT in crash(sim, caplog)
    assert sim.call(A, sys.get_state, "stock") is state


@pytest.mark.parametrize(
    "child",
    [
        *((Stock, value) for value in (None, 5, ("a", 1), Frozen(1), Path("a"), crash)),
        (BuiltInInit, []),
        (BuiltInStartLink, []),
    ],
)
def test_an_immutable_or_fresh_state_gets_no_such_line(simulated, caplog, child):
    begin(sim := simulated(1), A, child)
    assert HINT not in crash(sim, caplog)
