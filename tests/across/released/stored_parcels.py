"""The formats that otpy 0.6 has added to a horde's database: rows, and details of saved tasks.

It is used like ``stored_orders``, with the same dates on the clocks of the writer and the reader.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date
from decimal import Decimal
from typing import Any
from unittest.mock import patch
from uuid import UUID

import sqlalchemy as sa
from mixed_auctions import Bid, bid_of
from mixed_orders import states_of
from mixed_shop import TIMEOUT
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from stored_orders import AN_HOUR, WRITTEN, hordes_in
from tenacity import retry_if_result

from otpy import GenServer, Node, Ok, gen_server, horde, tracing
from otpy._behaviours._methods import MethodCall
from otpy.horde._tasks import attempts
from otpy.testing import eventually

DRIVERS = {"postgresql": "postgresql+psycopg", "mysql": "mysql+pymysql", "sqlite": "sqlite"}
TRACE_ID = 0x75
SPAN = trace.NonRecordingSpan(trace.SpanContext(TRACE_ID, 0x1, False, trace.TraceFlags(1)))

TABLES = sa.MetaData()
PARCELS = sa.Table(
    "parcels",
    TABLES,
    sa.Column("id", sa.Uuid(native_uuid=False), primary_key=True),
    sa.Column("price", sa.Numeric(8, 2)),
    sa.Column("due", sa.Date),
    sa.Column("contents", sa.JSON),
    sa.Column("carrier", sa.Text, default="post"),
)
LABELS = sa.Table(
    "labels",
    TABLES,
    sa.Column("parcel", sa.String(36), primary_key=True),
    sa.Column("town", sa.String(36), primary_key=True),
    sa.Column("number", sa.Integer, primary_key=True),
    sa.Column("words", sa.Text),
    sa.Column("weight", sa.Double),
    sa.Column("fragile", sa.Boolean),
    sa.Column("barcode", sa.LargeBinary),
    sa.Column("remark", sa.Text),
)
# The ids of tasks that a payment provider has seen. The provider keeps them during a restore.
CHARGES = sa.Table("charges", TABLES, sa.Column("id", sa.String(36), primary_key=True))


class Parcel(GenServer, green=True):
    """Its state is its row, whose values the model converts."""

    row = horde.Row(PARCELS, dict)

    def init(self, key):
        return Ok({})

    @gen_server.request
    def update(self, fields, changes):
        fields.update(changes)


class Label(Parcel):
    """Its table is given only by name, so otpy itself converts the key and the values."""

    row = horde.Row("labels", dict)


ROWS = {
    (Parcel, UUID(int=0xAB)): {
        "price": Decimal("4.50"),
        "due": date(2020, 2, 29),
        "contents": ["tea", {"cups": 2}],
    },
    (Label, (UUID(int=0xAB), "Köln", 7)): {
        "words": "it's 100% tëa",
        "weight": 0.5,
        "fragile": True,
        "barcode": b"\x00\xff",
        "remark": None,
    },
}


def charge(bid: Bid) -> None:
    pass


def linked_traces() -> list[int]:
    return [link.context.trace_id for link in trace.get_current_span().links]


@horde.task_options(retry=retry_if_result(lambda answer: answer["declined"]))
def refund() -> dict[str, bool]:
    """Succeed, with a result on which the policy raises."""
    return {}


class Courier(GenServer, green=True):
    """Its state lists the ids or the results of its tasks."""

    def init(self, name):
        return Ok([])

    @gen_server.request
    def plan(self, notes):
        horde.start_task(Courier.collect(), after=AN_HOUR)

    @gen_server.request
    def collect(self, notes):
        notes.extend(horde.start_task(charge, bid_of("twice")) for _ in range(2))
        horde.tell("parcels", (Courier, "receiver"), Courier.take_over())

    @gen_server.request
    def take_over(self, notes):
        notes.append(horde.start_task(charge, bid_of("once")))

    @gen_server.request
    def start_delayed_task(self, notes):
        horde.start_task(linked_traces, after=AN_HOUR, then=Courier.note)

    @gen_server.request
    def start_refund(self, notes):
        horde.start_task(refund, on_error=Courier.note)

    @gen_server.request
    def note(self, notes, outcome):
        notes.append(outcome)


def connect(store: str) -> sa.Connection:
    url = sa.make_url(store)
    url = url.set(drivername=DRIVERS[url.drivername])
    return sa.create_engine(url, poolclass=sa.NullPool, isolation_level="AUTOCOMMIT").connect()


@contextmanager
def traced() -> Iterator[None]:
    """Record spans in the block. OpenTelemetry's global provider could be set only once."""
    with patch.object(trace, "get_tracer", TracerProvider().get_tracer):
        tracing.start()
    try:
        yield
    finally:
        tracing.stop()


def hide_folders() -> None:
    """Keep this machine's folders out of the tracebacks that failed tasks save from now on."""
    last_frames = attempts.last_frames
    attempts.last_frames = lambda error: re.sub(r'File ".*/', 'File "', last_frames(error))


def ask_courier(name: str, request: Any) -> Any:
    return horde.call("parcels", (Courier, name), request)


def await_notes(name: str) -> list[Any]:
    return eventually(lambda: states_of("parcels", Courier).get(name), TIMEOUT)


def await_derived_ids() -> list[str]:
    """Return the ids of the tasks that the timer and its saved request have started."""
    return sorted(await_notes("sender") + await_notes("receiver"))


def failed_tasks() -> list[str]:
    couriers = horde.stored_states("parcels", Courier)
    return [task.id for one in couriers for task in one.tasks if task.status == "failed"]


def write_keys(store: str) -> None:
    """Leave rows and tasks, in a table of keys that was restored from a backup."""
    with connect(store) as database, traced():
        TABLES.create_all(database)
        with hordes_in(store, WRITTEN, "parcels"):
            for child, fields in ROWS.items():
                horde.call("parcels", child, Parcel.update(fields))
            ask_courier("sender", Courier.plan())
            with trace.use_span(SPAN):
                ask_courier("traced", Courier.start_delayed_task())
            ask_courier("refunding", Courier.start_refund())
            eventually(failed_tasks, TIMEOUT)
        database.exec_driver_sql("CREATE TABLE copy_of_keys AS SELECT * FROM otpy_keys")
        with hordes_in(store, WRITTEN + 2 * AN_HOUR, "parcels"):
            database.execute(CHARGES.insert(), [{"id": id_} for id_ in await_derived_ids()])
        database.exec_driver_sql("DELETE FROM otpy_keys")
        database.exec_driver_sql("INSERT INTO otpy_keys SELECT * FROM copy_of_keys")
        database.exec_driver_sql("DROP TABLE copy_of_keys")


def read_keys(store: str) -> None:
    """Check what ``write_keys`` has left."""
    with (
        connect(store) as database,
        traced(),
        Node() as alone,  # in a cluster, tasks would wait for other nodes
        alone.attached(),
        hordes_in(store, WRITTEN + 2 * AN_HOUR, "parcels"),
    ):
        check_tasks(database)
        check_rows(database)


def check_tasks(database: sa.Connection) -> None:
    """Check that the tasks get the release's ids, and that both prefixes keep their meaning."""
    assert await_derived_ids() == sorted(database.scalars(CHARGES.select()))
    assert await_notes("traced") == [[TRACE_ID]]
    (id_,) = failed_tasks()
    fail = MethodCall("$horde", "$fail_task", {"id": id_}, [])  # as ``otpy tasks --fail`` sends it
    assert "it may have succeeded" in str(ask_courier("refunding", fail))


def check_rows(database: sa.Connection) -> None:
    """Check that each server finds the release's row, and would itself write the same one."""

    def rows() -> list[Any]:
        queries = "SELECT * FROM parcels", "SELECT * FROM labels"
        return [row for query in queries for row in database.exec_driver_sql(query)]

    released = rows()
    assert len(released) == len(ROWS)
    for cls, _ in ROWS:
        result = horde.refresh_rows("parcels", cls)
        assert (result.refreshed, result.failed, result.orphans) == (1, {}, [])
    assert rows() == released
    for child in ROWS:
        horde.delete("parcels", child)
    assert rows() == []
    for child, fields in ROWS.items():
        horde.call("parcels", child, Parcel.update(fields))
    assert rows() == released
