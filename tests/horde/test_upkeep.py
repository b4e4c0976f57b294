"""The periodic queries of a horde do not compete with the last saves of its keys."""

from otpy import process
from otpy.horde._hosting.leftovers import INTERVAL
from otpy.horde._storage.queue import TableQueue
from tests.horde.carts import Cart
from tests.horde.key_shop import A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL


class SlowToStop(Cart):
    def terminate(self, reason, items):
        process.sleep(4.0)


def test_a_horde_that_stops_makes_no_periodic_query(shop, monkeypatch):
    queries = []
    query = TableQueue.query

    def record(queue, function):
        queries.append(function)
        return query(queue, function)

    monkeypatch.setattr(TableQueue, "query", record)
    s = shop(SlowToStop, hosts="a", store=URL)
    s.call(A, 1)
    s.sim.let_pass(INTERVAL - 2.5)
    s.stop_node(A)
    s.sim.let_pass(0.1)
    assert queries
    queries.clear()
    s.sim.let_pass(8.0)
    assert not queries
