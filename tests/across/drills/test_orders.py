"""A deploy interrupts the tasks of stored keys, and no caller is told of an unsaved payment."""

from tests.across.drills import orders
from tests.across.drills.key_databases import database

PATIENT = 120.0  # seconds; for a busy machine


def test_each_confirmed_payment_is_saved_through_a_deploy(drill, tmp_path):
    with database("sqlite", tmp_path) as (store, url):
        d = drill(orders.children, env={"STORE": url}, store=store, min_nodes=3, new_names=True)
        clients = d.clients(orders.pay, 36, interval=0.0, timeout=PATIENT)
        clients.wait(36, PATIENT)
        d.deploy(2)
        clients.stop()
        tally = clients.count(d.call("a", orders.paid, timeout=PATIENT))
        print(tally)
        tally.check(failed=None)
        assert tally.failed, "no stop has met a running task"
