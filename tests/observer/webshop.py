"""An application for ``otpy run``, with names and texts as long as those of a real one."""

import os
import random
import threading
import time
from datetime import UTC, datetime, timedelta

from otpy import GenServer, Global, Ok, Reply, Supervisor, Task, cron, gen_server, horde, supervisor
from otpy.cron import Cron

ORDER = "0b9d6f3e-5c1a-4e7b-9a42-7d3f8c2e6b15/renewal"


class InventoryReservations(GenServer):
    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, name, name=name)

    def init(self, name):
        return Ok({"reserved": list(range(60))})

    def handle_cast(self, message, state):
        raise KeyError("https://supplier.example.com/api/v2/products/4006381333931/availability")


def warm_product_cache():
    time.sleep(random.uniform(0.02, 0.3))


def synchronize_supplier_prices():
    time.sleep(random.uniform(0.02, 0.1))
    raise ConnectionError(
        "https://supplier.example.com/api/v2/prices?since=2026-01-05 answered 502"
    )


def send_payment_reminder(order_id, language):
    pass


def charge_credit_card_with_provider(order_id):
    threading.Event().wait()


@horde.task_options(stop=lambda state: True)
def notify_warehouse_management_system(order_id):
    raise ConnectionError("https://warehouse.example.com/api/v2/shipments/4006381333931 is down")


class SubscriptionRenewalOrder(GenServer):
    def init(self, key):
        return Ok(key)

    def handle_call(self, message, from_, key):
        horde.start_task(charge_credit_card_with_provider, key)
        horde.start_task(notify_warehouse_management_system, key)
        return Reply(None, key)


class FulfilmentSupervisor(Supervisor):
    @classmethod
    def start_link(cls, levels):
        return supervisor.start_link(cls, levels)

    def init(self, levels):
        below = [(FulfilmentSupervisor, levels - 1)] if levels else []
        worker = (InventoryReservations, f"warehouse_stock_level_synchronizer_{levels}")
        return supervisor.init([worker, *below], strategy="one_for_one")


def begin():
    later = datetime.now(UTC) + timedelta(days=3)
    cron.add("payment-reminder-1042", send_payment_reminder, at=later, args=[1042, "de"])
    cron.add("export-tenant-17", "webshop.exports:export_orders", every=timedelta(minutes=90))
    gen_server.cast("inventory_reservations", "crash")
    horde.call("orders", (SubscriptionRenewalOrder, ORDER), "renew", timeout=60)


def children():
    crontab = [
        (timedelta(seconds=1), warm_product_cache),
        (timedelta(seconds=2), synchronize_supplier_prices),
        ("0 9 * * MON-FRI", warm_product_cache, {"name": "report", "zone": "Europe/Berlin"}),
    ]
    options = {"crontab": crontab, "jobs": [send_payment_reminder], "ledger": os.environ["LEDGER"]}
    names = ("inventory_reservations", Global("payment_gateway_relay"))
    servers = [supervisor.child_spec((InventoryReservations, one), id=str(one)) for one in names]
    orders = horde.child_spec(name="orders", store=os.environ["LEDGER"])
    return [*servers, (FulfilmentSupervisor, 2), orders, (Cron, options), (Task, begin)]
