"""A rolling deploy of the example ``checkout``, during which the database loses its primary."""

import itertools
import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

import pytest

from tests.helpers.waiting import until
from tests.joining.hosts.checks import (
    GAVE_UP,
    LS,
    address_in,
    shown_by,
)
from tests.joining.hosts.database import Database

pytestmark = pytest.mark.linux

STOCK = 1_000_000
# The seconds that each customer waits for the outcome. Most do not wait, because watching an order
# would wake it if the nodes had forgotten it.
WAITS = (0, 0, 0, 0, 10, 10)


class Customers:
    """Clients that order tea. They repeat a failed request at the next host, with the same key.

    Each pauses for ``interval`` seconds between its orders, which limits the CPU time. That must be
    less than a payment takes, so that every stop interrupts some.
    """

    def __init__(self, hosts, interval):
        self.interval = interval
        self.hosts = itertools.cycle(hosts)
        self.numbers = itertools.count()
        self.orders = []
        self.outcomes = set()
        self.errors = []
        self.closing = threading.Event()

    def __enter__(self):
        self.threads = ThreadPoolExecutor(len(WAITS))
        self.running = [self.threads.submit(self._keep_ordering, wait) for wait in WAITS]
        return self

    def __exit__(self, *_):
        self.closing.set()
        self.threads.shutdown()
        for customer in self.running:
            customer.result()

    def _keep_ordering(self, wait):
        while not self.closing.wait(self.interval):
            order = f"order-{next(self.numbers)}"
            self.outcomes.add(self.ask("POST", f"/orders?item=tea&card={order}&wait={wait}", order))
            self.orders.append(order)

    def ask(self, method, path, key=None):
        def attempt():
            try:
                status, text = next(self.hosts).request(method, path, key=key)
            except ConnectionError, HTTPException:
                return None  # this host is being replaced
            if status >= 500:
                self.errors.append(path)
                return None
            return status, text

        status, text = until(attempt)
        assert status < 300, f"{path}: {text}"
        return json.loads(text)

    def await_orders(self, count):
        goal = len(self.orders) + count
        until(lambda: len(self.orders) >= goal)

    def await_payment(self, order):
        until(lambda: self.ask("GET", f"/orders/{order}") == "paid")


def synchronous_standby(network, primary):
    standby = Database(network, primary)
    primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
    primary.sql("SELECT pg_reload_conf()")
    until(lambda: primary.sql("SELECT sync_state FROM pg_stat_replication") == ["sync"])
    return standby


@pytest.mark.parametrize(
    ("orders_per_step", "interval"),
    [
        (8, 1.5),
        pytest.param(8, 0.4, marks=pytest.mark.full_run),
        pytest.param(200, 0.4, marks=pytest.mark.long),
    ],
)
def test_no_order_is_lost_or_doubled(network, database, orders_per_step, interval):
    standby = synchronous_standby(network, database)
    both = f"{database.host.address},{standby.host.address}"
    url = f"{database.url_of(address=both)}&target_session_attrs=read-write"

    def deploy(host):
        return host.uvicorn(url, app="examples.checkout.app:app", CHECKOUT_STORE=url)

    hosts = network.hosts(3)
    old, new = [deploy(host) for host in hosts], []
    for server in old:
        server.await_log("Uvicorn running")
    customers = Customers(hosts, interval)
    customers.ask("POST", f"/stock/tea?count={STOCK}", key="delivery")

    with customers:
        for server in old:
            customers.await_orders(orders_per_step)
            server.stop()
            has_failover = server is old[1]
            if has_failover:
                database.host.ip("link set eth0 down")  # no client is told, as in a power cut
                database.host.close()
            new.append(deploy(server.host))
            if has_failover:
                new[-1].await_log("the node waits for the cluster's database")
                assert standby.sql("SELECT pg_promote()") == [True]
            new[-1].await_log("Uvicorn running")
        customers.await_orders(orders_per_step)

    def charges():
        logs = "".join(server.log for server in old + new)
        return set(re.findall(r"charging (\S+) with the key ([\w-]{36})", logs))

    # This comes first, because a request would wake an order that has been forgotten.
    until(lambda: {order for order, _ in charges()} == set(customers.orders))
    for order in customers.orders:
        customers.await_payment(order)
    assert sorted(order for order, _ in charges()) == sorted(customers.orders)
    assert customers.ask("GET", "/stock/tea") == STOCK - len(customers.orders)
    assert customers.outcomes == {"placed", "paid"}
    status, listed = hosts[0].request("GET", "/orders?status=paid")  # it has seen the failover
    assert status == 200
    assert sorted(row["name"] for row in json.loads(listed)) == sorted(customers.orders)

    names = shown_by(network.host().otpy(url, *LS))
    assert sorted(address_in(name) for name in names) == [host.address for host in hosts]
    for server in old + new:
        assert GAVE_UP not in server.log
        assert "must form one cluster" not in server.log
    print(f"{len(customers.orders)} orders; {len(customers.errors)} server errors were repeated")
