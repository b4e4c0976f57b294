"""``horde.Row`` with Django's models. ``test_rows.py`` runs these tests with pytest-django."""

import logging
from contextlib import closing
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from itertools import count
from types import SimpleNamespace
from uuid import UUID

import django
import pytest
from django import db
from django.contrib.auth.models import Permission, User
from django.db import connection, transaction
from django.db.backends.signals import connection_created
from django.db.models import F, JSONField, Value
from django.test import TestCase, TransactionTestCase
from django.utils.timezone import now
from rows_settings import INSTALLED_APPS
from samples import models
from shop.models import ShopOrder
from shop.orders import Order, shop

from otpy import BadArgument, GenServer, MaybeHandled, Ok, OtpyError, StartError, gen_server, horde
from otpy.django import DatabaseStore
from otpy.testing import eventually

# Without the admin's apps, Django need not create all permissions again after each test.
commits = pytest.mark.django_db(transaction=True, available_apps=["shop", "samples", "otpy.django"])
with_admin = pytest.mark.django_db(transaction=True, available_apps=INSTALLED_APPS)
PATIENT = 60.0  # seconds; for a busy machine
NUMBERS = count()


@pytest.fixture(autouse=True)
def _shop(_django_db_helper, start_supervised):
    start_supervised(shop)


class Plain(GenServer):
    """A key whose state is the values of its row."""

    def init(self, key):
        return Ok({})

    @gen_server.request
    def put(self, state, values):
        state.update(values)


class Green(Plain, green=True):
    pass


class Async(Plain):
    async def init(self, key):
        return Ok({})


def server_of(model, function=lambda state: state or None, base=Plain, **options):
    """Return a new class of keys, which can be found by its name."""
    name = f"Server{next(NUMBERS)}"
    row = horde.Row(model, function, **options)
    globals()[name] = type(name, (base,), {"row": row, "__module__": __name__})
    return globals()[name]


def put(cls, key, **values):
    horde.call("shop", (cls, key), cls.put(values), PATIENT)


def place(number, cents):
    horde.call("shop", (Order, number), Order.place(cents), PATIENT)


def warnings_in(caplog):
    """Return the warnings of otpy, without those that a busy machine causes."""
    records = [one for one in caplog.records if one.name in ("otpy.horde", "otpy.gen_server")]
    return [one.getMessage() for one in records if one.levelno >= logging.WARNING]


# Servers that would look new.


@commits
def test_the_twin_of_a_key_is_refused():
    put(Plain, 7, cents=500)
    with pytest.raises(StartError, match="the key 7 has one"):
        put(Plain, "7", cents=20)
    assert horde.stored_keys("shop", Plain) == [(Plain, 7)]


# Values.

NAIVE = datetime(2027, 3, 1, 1, 2, 3, 456789)
AWARE = NAIVE.replace(tzinfo=timezone(timedelta(hours=-5)))
TEXT = "100% %s :id ; 'x' \"y\" \\ 🙂"
JSON_NULL = db.models.JSONNull() if django.VERSION >= (6, 1) else Value(None, JSONField())
VALUES = {
    "price": [Decimal("1234567890.10"), Decimal("-1.005"), 0.1, "7"],
    "at": [AWARE, NAIVE, date(2027, 3, 1), "2027-03-01T01:02:03Z"],
    "day": [date(2027, 3, 1), datetime(2027, 3, 1, 23, tzinfo=UTC)],
    "hour": [time(1, 2, 3, 4)],
    "span": [timedelta(days=400, microseconds=1), timedelta(seconds=-1.5)],
    "token": [UUID(int=2**127), str(UUID(int=1))],
    "size": [models.Size.BIG],
    "rank": [models.Rank.FIRST, "-2"],
    "ratio": [0.1, -1e300, 1],
    "flag": [True, False, 1],
    "text": [TEXT, "", 7],
    "data": [{"a": [1, None, TEXT], "at": AWARE}, "null", False, JSON_NULL],
    "blob": [bytes(range(256)), b"", memoryview(b"%s")],
    "address": ["192.0.2.1", "2001:db8:0::1"],
    "file": ["invoices/1.pdf"],
    "secret": ["stressed"],
}
if models.IS_POSTGRES:
    VALUES |= {
        "words": [["a,b", 'c"', "NULL", None], [], ("%s",), [None]],
        "grid": [[[1, 2], [3, 2**40]], [[1]]],
        "times": [[AWARE], [NAIVE]],
        "documents": [[{"a": 1}, [2]]],
        "ages": [(1, 5), (None, 70000)],
        "period": [(AWARE, None), (NAIVE, NAIVE + timedelta(1))],
        "labels": [{"a": TEXT, "b": None, "c": 1}, {}],
    }


def stored(key):
    """Return a row of ``Typed`` as the driver reads it, so that no field hides a difference."""
    with connection.cursor() as cursor:
        table = connection.ops.quote_name(models.Typed._meta.db_table)
        cursor.execute(f"SELECT * FROM {table} WHERE id = %s", [key])
        return cursor.fetchone()[1:]


def check_as_django_writes(rows):
    """Insert each row, and also write one after the other over the row of the key 1."""
    cls = server_of(models.Typed, lambda state: rows[state["index"]] if state else None)
    for index, values in enumerate(rows):
        models.Typed.objects.create(id=100 + index, **values)
        for key in (1, 10 + index):
            put(cls, key, index=index)
            assert stored(key) == stored(100 + index)


@commits
@pytest.mark.filterwarnings("ignore:.*received a naive datetime")
def test_values_are_stored_as_django_stores_them():
    rows = [{name: each[n % len(each)] for name, each in VALUES.items()} for n in range(4)]
    check_as_django_writes([*rows, dict.fromkeys(VALUES) | {"file": ""}])


@commits
def test_naive_times_are_stored_as_django_stores_them_without_time_zones(settings):
    settings.USE_TZ = False
    more = {"times": [NAIVE], "period": (NAIVE, None)} if models.IS_POSTGRES else {}
    check_as_django_writes([{"at": NAIVE, **more}, {"at": date(2027, 7, 1), **more}])
    assert models.Typed.objects.get(id=10).at == NAIVE


@commits
def test_an_unfit_value_or_field_is_refused_by_name():
    cases = [
        (models.Typed, {"data": {1}}, "data cannot take its value"),
        (models.Typed, {"token": "seven"}, "token cannot take its value"),
        (models.Typed, {"rank": F("rank") + 1}, "rank cannot take its value"),
        (models.Typed, {"group by": 1}, "has no field 'group by'"),
        (models.Defaulted, {"cents": 1, "doubled": 2}, "the database generates doubled"),
        (
            models.Unfit,
            {"shouted": "a", "computed": None},
            "ShoutedField converts its values in SQL",
        ),
        (models.Unfit, {"shouted": None}, "computed cannot take .* use db_default"),
    ]
    for model, values, text in cases:
        with pytest.raises(MaybeHandled, match=text):
            put(server_of(model, lambda state, row=values: row if state else None), 1, any=1)
        assert not model.objects.exists()


# The fields that the function leaves out.


@commits
def test_other_fields_get_their_defaults_and_are_then_left_alone():
    cls, rows, began = server_of(models.Defaulted), models.Defaulted.objects, now()
    rows.create(id=1, cents=5)
    put(cls, 2, cents=5)
    rows.create(id=3, cents=5)
    before, own, after = rows.order_by("id").values()
    for name in own:
        if name in ("id", "created", "touched", "stamped"):
            assert before[name] <= own[name] <= after[name], name
        else:
            assert own[name] == before[name], name
    assert own["created"] >= began

    rows.update(note="call back")
    horde.stop("shop", (cls, 2))
    put(cls, 2, cents=6)
    assert rows.values().get(id=2) == own | {"cents": 6, "doubled": 12, "note": "call back"}


@commits
def test_a_field_that_is_no_longer_named_gets_the_defaults_of_its_model():
    cls = server_of(models.Defaulted, lambda state: state["fields"])
    put(cls, 1, fields={"cents": 5})
    put(cls, 2, fields={"cents": 5, "note": "call back"})
    put(cls, 2, fields={"cents": 5})
    never_named, once_named = models.Defaulted.objects.order_by("id")
    assert once_named.note == never_named.note


@commits
def test_an_edit_lasts_until_the_result_of_the_function_changes():
    cls = server_of(models.Cart, lambda state: {"note": state.get("note", "")})
    put(cls, 1, note="first")
    models.Cart.objects.update(note="edited")
    put(cls, 1, other=1)
    assert models.Cart.objects.get().note == "edited"
    put(cls, 1, note="second")
    assert models.Cart.objects.get().note == "second"


# Foreign keys.


@commits
def test_a_row_refers_only_to_a_customer_who_exists():
    cls = server_of(models.Cart)
    ann = models.Customer.objects.create(name="ann")
    put(cls, 1, customer="ann")
    put(cls, 2, customer_id="ann")
    assert ann.cart_set.count() == 2
    with pytest.raises(MaybeHandled):
        put(cls, 1, customer="bob")

    ann.delete()
    with pytest.raises(MaybeHandled):
        put(cls, 1, note="still of ann")
    put(cls, 1, customer=None)
    assert [*models.Cart.objects.values_list("id", "customer", "note")] == [(1, None, "")]


@commits
def test_a_cascade_that_only_django_knows_prevents_a_deletion():
    cls = server_of(models.Cart)
    put(cls, 1, note="sent")
    parcel = models.Parcel.objects.create(cart_id=1)
    with pytest.raises(OtpyError, match=r"(?i)foreign key"):
        horde.delete("shop", (cls, 1), PATIENT)
    assert [one.state for one in horde.stored_states("shop", cls)] == [{"note": "sent"}]
    parcel.delete()
    horde.delete("shop", (cls, 1), PATIENT)
    assert not models.Cart.objects.exists()


@commits
@pytest.mark.skipif(django.VERSION < (6, 1), reason="DB_CASCADE is new in Django 6.1")
def test_a_cascade_in_the_database_follows_a_deletion_but_no_update():
    cls = server_of(models.Tokened, key="number")
    put(cls, 1, note="first")
    models.Label.objects.create(owner=models.Tokened.objects.get())
    put(cls, 1, note="second")
    assert models.Label.objects.get().owner.note == "second"
    horde.delete("shop", (cls, 1), PATIENT)
    assert not models.Label.objects.exists()


# Keys.

KEYS = {  # by model: the argument ``key``, a key, an orphan, and the fields of its row
    "Numbered": ("token", UUID(int=1), UUID(int=2), {"token": UUID(int=2)}),
    "Tokened": ("number", 1, 2, {"number": 2}),
    "Regular": ((), "ann", "eva", {"name": "eva"}),
    "Profile": ((), "ann", "eva", {"customer_id": "eva"}),
}
if django.VERSION >= (5, 2):
    KEYS["Seat"] = ((), ("ann", 1), ("eva", 1), {"customer_id": "eva", "number": 1})


@commits
@pytest.mark.parametrize("name", KEYS)
def test_each_kind_of_key_keeps_its_row_and_is_told_from_an_orphan(name):
    model, (field, key, orphan, of_orphan) = getattr(models, name), KEYS[name]
    cls = server_of(model, key=field)
    if "customer_id" in of_orphan:
        models.Customer.objects.bulk_create(models.Customer(name=one) for one in ("ann", "eva"))
    put(cls, key, note="first")
    pk = model.objects.get(**{field or "pk": key}).pk
    horde.stop("shop", (cls, key))
    put(cls, key, note="second")
    assert model.objects.get(note="second").pk == pk

    model.objects.update(note="edited")
    model.objects.create(note="orphan", **of_orphan)
    result = horde.refresh_rows("shop", cls)
    assert (result.refreshed, result.failed, result.orphans) == (1, {}, [orphan])
    assert model.objects.get(note="second").pk == pk
    horde.delete("shop", (cls, key), PATIENT)
    assert model.objects.get().note == "orphan"


@pytest.mark.parametrize("model", [models.Noted, models.Company])
def test_a_model_without_a_whole_table_of_its_own_is_refused(model):
    with pytest.raises(BadArgument, match=f"{model.__name__} is abstract or extends"):
        horde.Row(model, dict)


# Connections.


@pytest.fixture
def opened():
    """The connections that other threads than the test's have opened."""
    found, own = [], db.connections["default"]

    def note(connection, **_):
        if connection is not own:
            found.append(connection)

    connection_created.connect(note)
    yield found
    connection_created.disconnect(note)


def all_are_closed(opened):
    if connection.vendor != "sqlite" or not connection.is_in_memory_db():  # that is never closed
        eventually(lambda: not any(one.connection for one in opened))


@commits
@pytest.mark.parametrize("base", [Plain, Green, Async])
def test_each_kind_of_server_converts_values_and_keeps_no_connection(base, opened, caplog):
    values = {name: each[0] for name, each in VALUES.items()}
    put(server_of(models.Typed, lambda _: values, base), 1, any=1)
    assert models.Typed.objects.get().token == values["token"]
    all_are_closed(opened)
    assert warnings_in(caplog) == []


@commits
@pytest.mark.parametrize("base", [Plain, Green, Async])
def test_a_default_may_query_the_database(base, opened, caplog):
    ann, cls = models.Customer.objects.create(name="ann"), server_of(models.Ticket, base=base)
    put(cls, 1, note="first")
    assert ann.ticket_set.count() == 1
    all_are_closed(opened)
    assert horde.refresh_rows("shop", cls).refreshed == 1
    all_are_closed(opened)
    assert warnings_in(caplog) == []


# Routers.


@pytest.fixture
def route_to_reports(settings):
    """Return a function that routes all writes to a variation of the default database."""
    if connection.vendor != "sqlite":
        pytest.skip("Django may connect to the alias, which has no database")

    def route(**changes):
        db.connections.settings["reports"] = connection.settings_dict | changes
        settings.DATABASE_ROUTERS = [SimpleNamespace(db_for_write=lambda model, **_: "reports")]

    yield route
    del db.connections.settings["reports"]


@commits
def test_a_model_in_another_database_is_refused(route_to_reports):
    route_to_reports(NAME="reports")
    with pytest.raises(
        OtpyError, match="'reports', but the horde shop writes its rows to 'default'"
    ):
        place("a", 5)
    assert ShopOrder.objects.using("default").count() == 0


@commits
def test_another_alias_of_the_same_database_is_accepted(route_to_reports):
    route_to_reports(OPTIONS={"timeout": 7})
    place("a", 5)
    assert ShopOrder.objects.using("default").count() == 1


@commits
@pytest.mark.parametrize("is_same", [True, False])
def test_the_server_decides_whether_an_alias_shares_the_table(monkeypatch, is_same):
    if connection.vendor == "sqlite":
        pytest.skip("SQLite has no server")
    other = "postgres" if connection.vendor == "postgresql" else "information_schema"
    changes = {"OPTIONS": {"connect_timeout": 9}} | ({} if is_same else {"NAME": other})
    monkeypatch.setitem(db.connections.settings, "reports", connection.settings_dict | changes)
    for module in ("_store", "_databases"):
        monkeypatch.setattr(f"otpy.django.{module}.is_testing", lambda: False)
    with closing(DatabaseStore()._otpy_table("shop")) as table:
        assert table._shares_table("reports", horde.Row(ShopOrder, dict)._model) is is_same


# Migrations.


@commits
def test_a_missing_table_or_column_is_named_until_it_is_migrated():
    model = models.Unmigrated
    cls, later = server_of(model), model._meta.get_field("later")
    with pytest.raises(OtpyError, match=r"samples_unmigrated.*no such table; migrate first"):
        put(cls, 1, note="first")
    with connection.schema_editor() as editor:
        editor.create_model(model)
        editor.remove_field(model, later)
    with pytest.raises(OtpyError, match=r"samples_unmigrated.*no column later; migrate first"):
        put(cls, 1, note="second")
    place("a", 5)  # other classes are not harmed
    with connection.schema_editor() as editor:
        editor.add_field(model, later)
    put(cls, 1, note="third")
    assert model.objects.get().note == "third"


# Django's kinds of tests.


class TestWithRollback(TestCase):
    def test_it_is_warned_once_that_no_row_is_written(self):
        with self.assertLogs("otpy.gen_server", "WARNING") as logs:
            place("a", 5)
            place("b", 6)
        (warning,) = logs.output
        assert "horde.Row('shop_shoporder') writes no rows in a TestCase" in warning
        assert not ShopOrder.objects.exists()
        assert horde.refresh_rows("shop", Order).failed == {}
        horde.delete("shop", (Order, "a"), PATIENT)
        assert [one.state.cents for one in horde.stored_states("shop", Order)] == [6]

    def test_a_wrong_field_is_still_noticed(self):
        with pytest.raises(MaybeHandled):
            put(server_of(models.Cart), 1, colour="red")


class TestWithCommits(TransactionTestCase):
    available_apps = INSTALLED_APPS

    def test_it_begins_without_keys_and_gets_rows(self):
        assert [*horde.stored_keys("shop", Order)] == []
        place("a", 5)
        assert ShopOrder.objects.get().cents == 5

    test_so_does_the_next = test_it_begins_without_keys_and_gets_rows


@commits
def test_a_horde_that_outlasts_its_tests_writes_rows_in_those_that_commit():
    place("a", 5)
    blocks = TestCase._enter_atomics()
    place("b", 6)
    TestCase._rollback_atomics(blocks)
    place("c", 7)
    assert sorted(row.number for row in ShopOrder.objects.all()) == ["a", "c"]


def one_less(number):
    return number - 1


class Countdown(Order):
    @gen_server.request
    def count(self, order, cents):
        order.cents = cents
        if cents:
            horde.start_task(one_less, cents, then=Countdown.count)


@commits
def test_a_test_reads_and_writes_while_saved_tasks_change_a_row(caplog):
    horde.call("shop", (Countdown, "a"), Countdown.count(10), PATIENT)

    def has_ended():
        with transaction.atomic():
            models.Cart.objects.create()
        return 0 in [ShopOrder.objects.get().cents for _ in range(20)]

    eventually(has_ended, PATIENT)
    assert warnings_in(caplog) == []


# The admin.

ORDERS = "/admin/shop/shoporder/"
CANCEL = {"action": "cancel", "_selected_action": ["a", "c"]}


def listed(client, **filters):
    return sorted(row.number for row in client.get(ORDERS, filters).context["cl"].result_list)


@with_admin
@pytest.mark.parametrize("is_atomic", [False, True])
def test_the_admin_lists_orders_and_cancels_them_through_their_keys(client, monkeypatch, is_atomic):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", is_atomic)
    client.force_login(User.objects.create_superuser("ann"))
    for number in "abc":
        place(number, 5)
    assert "?status=placed" in client.get(ORDERS).content.decode()
    assert client.post(ORDERS, CANCEL).status_code == 302
    assert listed(client, status="cancelled") == ["a", "c"]
    assert listed(client, status="placed") == ["b"]
    states = {one.key: one.state.status for one in horde.stored_states("shop", Order)}
    assert states == {"a": "cancelled", "b": "placed", "c": "cancelled"}


@with_admin
def test_in_the_admin_nobody_edits_a_row_and_a_viewer_cannot_cancel(client):
    place("a", 5)
    client.force_login(User.objects.create_superuser("ann"))
    assert client.get(f"{ORDERS}a/change/").status_code == 200
    for page in ("add/", "a/change/", "a/delete/"):
        assert client.post(ORDERS + page, {"status": "edited"}).status_code == 403

    viewer = User.objects.create_user("bob", is_staff=True)
    viewer.user_permissions.add(Permission.objects.get(codename="view_shoporder"))
    client.force_login(viewer)
    client.post(ORDERS, CANCEL)
    assert listed(client, status="placed") == ["a"]
