"""Orders for ``user_rows.py``, with and without a row."""

import logging
from dataclasses import dataclass
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import connection, models

from otpy import GenServer, Ok, gen_server, horde, supervisor


@dataclass
class Purchase:
    status: str = "new"
    cents: int = 0
    views: int = 0


class Order(GenServer[Purchase]):
    def init(self, number):
        return Ok(Purchase())

    @gen_server.request
    def add(self, order):
        order.cents += 1

    @gen_server.request
    def view(self, order):
        order.views += 1


class ListedOrder(Order):
    """It gets its row once Django knows the database."""


class Shop:
    def __init__(self, url):
        logging.disable(logging.WARNING)  # of ``fsync``
        self.url = urlsplit(url)
        supervisor.start_link([horde.child_spec(name="shop", store=url)])

    def create_table(self):
        url = self.url
        login = {"HOST": url.hostname, "PORT": url.port, "USER": url.username}
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:], **login}
        settings.configure(DATABASES={"default": database})
        django.setup()

        class ShopOrder(models.Model):
            number = models.CharField(primary_key=True, max_length=20)
            status = models.CharField(max_length=20, db_index=True)
            cents = models.PositiveIntegerField()
            created = models.DateTimeField(auto_now_add=True)

            class Meta:
                app_label = "shop"

        with connection.schema_editor() as editor:
            editor.create_model(ShopOrder)
        self.orders = ShopOrder.objects
        ListedOrder.row = horde.Row(ShopOrder, lambda x: {"status": x.status, "cents": x.cents})

    def repeat(self, has_row, request, count):
        cls = ListedOrder if has_row else Order
        for _ in range(count):
            horde.call("shop", (cls, "A-1"), getattr(cls, request)())

    def cents(self):
        return self.orders.get().cents
