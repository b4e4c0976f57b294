"""The children of a horde through a deploy and an outage of their database, under traffic."""

import time
from contextlib import closing

import pytest

from otpy.testing import eventually
from tests.helpers.servers import postgres

pytestmark = pytest.mark.skipif(postgres.MISSING is not None, reason=str(postgres.MISSING))
WAIT = 90.0  # seconds


@pytest.mark.parametrize(
    ("count", "seconds"), [(4, 0.0), pytest.param(50, 30.0, marks=pytest.mark.long, id="long")]
)
def test_no_cart_is_emptied_in_a_deploy_and_none_is_missing_after_an_outage(drill, count, seconds):
    from tests.across.drills import named_carts as carts
    from tests.across.drills.postgres import PostgresStore

    def all_carts_run():
        eventually(lambda: all(d.call(host, carts.all_run) for host in d.hosts), WAIT)

    def until_it_is_reported():
        until = time.monotonic() + seconds
        eventually(
            lambda: "cannot run" in " ".join(d.problems()) and time.monotonic() > until, WAIT
        )

    def restart_a_node():
        d.restart("a")
        until_it_is_reported()

    with closing(PostgresStore()) as store:
        d = drill(carts.children, env={"ADDRESS": "{store}"}, store=store, new_names=True)
        d.call("a", carts.fill, timeout=WAIT)
        shoppers = d.clients(carts.add, count)
        d.deploy(2)
        d.restart_store(restart_a_node)  # its carts move, and cannot start
        all_carts_run()
        shoppers.stop()
        shoppers.count(carts.items).check(failed=None)

        pids, shoppers = [d.pid(host) for host in d.hosts], d.clients(carts.ask_prices, count)
        d.restart_store(until_it_is_reported)  # each request crashes its cart
        all_carts_run()
        shoppers.stop()
        assert [d.pid(host) for host in d.hosts] == pids
