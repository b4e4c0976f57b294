"""The children of a horde through a deploy and an outage of their database, under traffic."""

import time

import pytest

from otpy.testing import eventually
from tests.across.drills import named_carts as carts
from tests.across.drills.problems import await_problem
from tests.helpers.waiting import until

WAIT = 90.0  # seconds


@pytest.mark.parametrize(
    ("count", "interval", "seconds"),
    [
        pytest.param(4, 0.1, 1.0, id="short"),
        pytest.param(50, 0.02, 30.0, marks=pytest.mark.long, id="long"),
    ],
)
def test_no_cart_is_emptied_in_a_deploy_and_none_is_missing_after_an_outage(
    store, drill, count, interval, seconds
):
    def all_carts_run():
        until(lambda: all(d.call(host, carts.all_run) for host in d.hosts), WAIT)

    def until_it_is_reported():
        end = time.monotonic() + seconds
        eventually(lambda: time.monotonic() > end, WAIT)
        await_problem(d, "cannot run")

    def restart_a_node():
        d.restart("a")
        until_it_is_reported()

    d = drill(carts.children, env={"ADDRESS": "{store}"}, store=store, new_names=True)
    d.call("a", carts.fill, timeout=WAIT)
    shoppers = d.clients(carts.add, count, interval=interval)
    d.deploy(2)
    d.restart_store(restart_a_node)  # its carts move, and cannot start
    all_carts_run()
    shoppers.stop()
    shoppers.count(carts.items).check(failed=None)

    pids = [d.pid(host) for host in d.hosts]
    shoppers = d.clients(carts.ask_prices, count, interval=interval)
    d.restart_store(until_it_is_reported)  # each request crashes its cart
    all_carts_run()
    shoppers.stop()
    assert [d.pid(host) for host in d.hosts] == pids
