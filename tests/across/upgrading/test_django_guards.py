"""The steps for a Django project's settings, rows and cron jobs."""

import pytest

from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import PRELOAD, step

pytest.importorskip("django")

WITH_DJANGO = (*PRELOAD, "django.core.wsgi", "django.db.models", "otpy.wsgi")
PROJECT = """
import django
from django.conf import settings
from django.db import connections, models

def database(name):
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{name}.db"}

settings.configure(
    DATABASES={"default": database("default"), "orders": database("orders")},
    INSTALLED_APPS=["otpy.django"],
    OTPY={"CHILDREN": "__main__.children"},
    TIME_ZONE="UTC",
)
children = []
"""
WORKER = f"""{PROJECT}
from django.core.wsgi import get_wsgi_application
from otpy import wsgi

get_wsgi_application()
print("runs:", wsgi.tree_runs())
"""
OTPY = '{"CHILDREN": "__main__.children"}'


@pytest.mark.parametrize("setting", [OTPY, '{"IN_WORKERS": False}'], ids=["children", "elsewhere"])
@step(
    "django-children",
    error=("ImproperlyConfigured", "otpy would run nothing"),
    warning="otpy runs nothing",
)
def test_the_settings_say_where_the_children_are(release, setting):
    release.breaks(edited(WORKER, (OTPY, "{}")), prints="runs:", preload=WITH_DJANGO)
    release.runs(edited(WORKER, (OTPY, setting)), prints="runs:", preload=WITH_DJANGO)


@step(
    "django-app",
    error=("BadArgument", "starts no children until"),
    warning="starts no children until",
)
def test_the_app_is_installed(release):
    release.breaks(edited(WORKER, ('["otpy.django"]', "[]")), "runs: False", preload=WITH_DJANGO)
    assert "starts no children" not in release.runs(WORKER, prints="runs:", preload=WITH_DJANGO)


MODEL = f"""{PROJECT}
django.setup()

class Sale(models.Model):
    cents = models.IntegerField()

    class Meta:
        app_label = "shop"

for alias in connections:
    if "shop_sale" not in connections[alias].introspection.table_names():
        with connections[alias].schema_editor() as editor:
            editor.create_model(Sale)
"""
ORDER = f"""{MODEL}
from otpy import GenServer, Ok, gen_server, horde, supervisor
from otpy.django import DatabaseStore

class Order(GenServer):
    row = horde.Row(Sale, lambda prices: {{"cents": sum(prices)}})

    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, prices):
        prices.append(250)

supervisor.start_link([horde.child_spec(name="shop", store=DatabaseStore("orders"))])
horde.call("shop", (Order, 7), Order.add())
print("sales:", Sale.objects.using("orders").count())
"""
ROUTER = """
class Router:
    def db_for_read(self, model, **hints):
        return "orders" if model._meta.app_label == "shop" else None

    db_for_write = db_for_read

settings.configure(
    DATABASE_ROUTERS=[Router()],"""


@step(
    "rows-in-another-database",
    error="where your queries would not find them",
    warning="Queries may not find the rows of",
)
def test_a_router_sends_the_model_to_the_database_of_the_horde(release):
    release.breaks(ORDER, prints="sales: 1", preload=WITH_DJANGO)
    routed = edited(ORDER, ("\nsettings.configure(", ROUTER))
    release.runs(routed, prints="sales: 1", preload=WITH_DJANGO)


BILLING = f"""{MODEL}
import queue

from otpy import Cron, cron, supervisor
from otpy.django import DatabaseLedger

outcomes = queue.Queue()

def bill(slot):
    try:
        with slot.transaction():
            Sale.objects.create(cents=250)
    except Exception as error:
        outcomes.put(error)
    else:
        outcomes.put(None)

crontab = [("0 6 1 * *", bill, {{"name": "bill"}})]
supervisor.start_link([(Cron, {{"crontab": crontab, "ledger": "sqlite:///cron.db"}})])
cron.run_now("bill")
if error := outcomes.get():
    raise error
print("has billed:", Sale.objects.exists())
"""
OUTSIDE = "covers only the ledger's own connection"


@pytest.mark.parametrize(
    "remedy",
    [('"sqlite:///cron.db"', "DatabaseLedger()"), ("with slot.transaction():", "if True:")],
    ids=["ledger", "outside"],
)
@step("write-outside-slot", error=("BadArgument", OUTSIDE), warning=OUTSIDE)
def test_a_job_writes_in_its_block_only_to_the_database_of_the_ledger(release, remedy):
    release.breaks(BILLING, prints="has billed: True", preload=WITH_DJANGO)
    release.runs(edited(BILLING, remedy), prints="has billed: True", preload=WITH_DJANGO)
