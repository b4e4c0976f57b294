"""Simulated faults have the symptoms that ``docs/troubleshooting.md`` describes."""

import logging
import re
from contextlib import ExitStack, closing

import pytest

from otpy import GenServer, Global, OtpyError, gen_server, horde, supervisor
from otpy.testing import ClusterSimulation
from tests.across.docs.output import shows
from tests.across.docs.troubled_shop import Cart, Report, Stock, call, carts, download
from tests.horde.carts import Store
from tests.horde.stored_shop import batches as batches

A, B = "a@sim", "b@sim"


@pytest.fixture
def start():
    with ExitStack() as cleanup:

        def start_nodes(child, names=(A,), **options):
            sim = ClusterSimulation(
                1, names, start=lambda: supervisor.start_link([child]), **options
            )
            cleanup.enter_context(closing(sim)).let_pass(5)
            return sim

        yield start_nodes


@pytest.fixture
def log(caplog):
    """A function that returns the log, in the format of ``otpy run`` without the times."""
    caplog.set_level(logging.INFO, "otpy")
    formatter = logging.Formatter("%(levelname)s %(name)s: %(message)s")
    return lambda: as_shop("\n".join(map(formatter.format, caplog.records)))


def as_shop(text):
    return re.sub(r"[\w./-]*troubled_shop", "shop", text)


def error_of(sim, function, *args):
    def fail():
        with pytest.raises(OtpyError) as caught:
            function(*args)
        return as_shop(f"{caught.typename}: {caught.value}")

    return sim.run(fail)


def fill_carts():
    return {call(key, Cart.add("lamp")) for key in range(20)}


def test_a_takeover_repeats_a_tick(start):
    runs = []
    sim = start((Report, lambda: runs.append(1)), (A, B))
    runs.clear()
    sim.kill(sim.whereis(A, "report").node)
    sim.let_pass(1)
    assert runs == [1]


def test_a_job_without_its_quorum(start, log):
    class Guarded(GenServer, name=Global("report", quorum=3)):
        pass

    start(Guarded).let_pass(15)
    shows("no-quorum", log())


def test_a_job_that_hangs(start, log):
    start((Report, download)).let_pass(600)
    shows("stalled", log())


def test_the_errors_of_calls(start, log):
    sim = start(carts)
    shows("maybe-crashed", error_of(sim, call, "ann", Cart.add("sofa")))
    shows("not-saved", error_of(sim, call, "ann", Cart.connect()))
    shows("maybe-timeout", error_of(sim, call, "ann", Cart.check_out()))
    shows("not-handled", error_of(sim, horde.call, "cart", (Cart, "ann"), Cart.add("lamp")))
    shows("no-horde", log())
    shows("noproc", error_of(sim, gen_server.call, "stock", Stock.buy("lamp")))
    shows("start-error", error_of(sim, call, "nobody", Cart.add("lamp")))
    assert [sim.run(call, key, Cart.add("lamp")) for key in ("ann", 7)] == [1, 1]
    assert "the key 7 has one" in error_of(sim, call, "7", Cart.add("lamp"))


def test_calls_wait_for_five_seconds_after_a_kill(start, log):
    sim = start(carts, (A, B))
    sim.run(fill_carts)
    sim.kill(B)
    killed_at = sim.elapsed
    sim.let_pass(0.1)
    assert sim.run(fill_carts) == {2}
    assert round(sim.elapsed - killed_at) == 5
    shows("killed", log())


def test_a_call_to_a_frozen_node(start, log):
    sim = start(carts, (A, B))
    sim.run(fill_carts)
    sim.pause(B)
    shows("maybe-nodedown", error_of(sim, fill_carts))
    shows("frozen", log())


def test_an_alarm_that_keeps_failing(start, log):
    sim = start(carts)
    sim.run(call, "ann", Cart.remind())
    sim.let_pass(15)
    shows("alarm-fails", log())


def test_a_change_that_timed_out_in_an_outage_is_saved_later(start, log, batches, monkeypatch):
    monkeypatch.setattr(Store, "is_away", False)
    monkeypatch.setattr(Store, "lost_answers", 0)
    sim = start(carts)
    sim.run(call, "ann", Cart.add("desk"))
    Store.is_away = True
    assert error_of(sim, call, "ann", Cart.add("lamp")).startswith("MaybeHandled")
    assert error_of(sim, call, "bob", Cart.add("lamp")).startswith("NotHandled")
    shows("store-down", log())
    Store.is_away = False
    assert [sim.run(call, key, Cart.add("lamp")) for key in ("ann", "bob")] == [3, 1]
