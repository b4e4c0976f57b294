"""An application for ``otpy run``, with names and texts as long as those of a real one."""

import os
import random
import time
from datetime import UTC, datetime, timedelta

from otpy import GenServer, Global, Ok, Task, cron, gen_server, supervisor
from otpy.cron import Cron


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


def begin():
    later = datetime.now(UTC) + timedelta(days=3)
    cron.add("payment-reminder-1042", send_payment_reminder, at=later, args=[1042, "de"])
    cron.add("export-tenant-17", "webshop.exports:export_orders", every=timedelta(minutes=90))
    gen_server.cast("inventory_reservations", "crash")


def children():
    crontab = [
        (timedelta(seconds=1), warm_product_cache),
        (timedelta(seconds=2), synchronize_supplier_prices),
        ("0 9 * * MON-FRI", warm_product_cache, {"name": "report", "zone": "Europe/Berlin"}),
    ]
    options = {"crontab": crontab, "jobs": [send_payment_reminder], "ledger": os.environ["LEDGER"]}
    names = ("inventory_reservations", Global("payment_gateway_relay"))
    servers = [supervisor.child_spec((InventoryReservations, one), id=str(one)) for one in names]
    return [*servers, (Cron, options), (Task, begin)]
