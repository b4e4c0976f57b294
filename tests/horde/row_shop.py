"""Durable orders with rows in SQLAlchemy's tables, for the tests of ``horde.Row``."""

import asyncio
from contextlib import closing, contextmanager

import pytest
import sqlalchemy as sa

from otpy import GenServer, MaybeHandled, Ok, gen_server, horde, task
from otpy._distribution.codec import encode_stored
from otpy.horde._routing.key_values import identity
from otpy.horde._rows.row import row_of
from otpy.horde._storage.table import StateRow, Write
from tests.horde.carts import horde_spec

PATIENCE = 60.0  # seconds
NEW = {"status": "new", "cents": 0, "coupon": None, "customer": None}
METADATA = sa.MetaData()
CUSTOMERS = sa.Table("customers", METADATA, sa.Column("id", sa.Integer, primary_key=True))
ORDERS = sa.Table(
    "orders",
    METADATA,
    sa.Column("number", sa.String(20), primary_key=True),
    sa.Column("status", sa.String(20), nullable=False),
    sa.Column("cents", sa.Integer, sa.CheckConstraint("cents >= 0")),
    sa.Column("coupon", sa.String(20), unique=True),
    sa.Column("customer", sa.ForeignKey("customers.id", ondelete="CASCADE")),
    sa.Column("note", sa.String(20), default="none yet"),  # the staff's own column
)


def order_row(order):
    if order["status"] == "bug":
        raise RuntimeError("a bug in the function")
    return None if order["status"] == "draft" else {name: order[name] for name in NEW}


def charge(outcome):
    return outcome


class Bare(GenServer, green=True):
    """An order without a row."""

    def init(self, key):
        self.key = key
        return Ok(NEW.copy())

    @gen_server.request
    def update(self, order, values):
        order.update(values)

    @gen_server.request(read_only=True)
    def get(self, order):
        return order

    @gen_server.request
    def pay(self, order, outcome):
        order["status"] = "paying"
        horde.start_task(charge, outcome, then=type(self).charged)

    @gen_server.request
    def charged(self, order, outcome):
        order["status"] = outcome

    @gen_server.request
    def ring(self, order, status):
        order["after_alarm"] = status
        horde.set_alarm(0)

    def handle_alarm(self, order):
        order["status"] = order["after_alarm"]

    @gen_server.request
    def finish(self, order, name="shop"):
        horde.delete(name, (type(self), self.key))


class Order(Bare):
    row = horde.Row(ORDERS, order_row)


class ThreadOrder(Order, green=False):
    pass


class AsyncOrder(Order):
    @gen_server.request
    async def update(self, order, values):
        await asyncio.sleep(0)
        order.update(values)


class Thing(Bare):
    """Its state is its row, in the table that a test passes to ``Shop.keep_things_in``."""

    row = None

    def init(self, key):
        return Ok({})


def call(key, request, cls=Order, **options):
    return horde.call("shop", (cls, key), request, PATIENCE, **options)


def update(key, cls=Order, /, **values):
    return call(key, cls.update(values), cls)


def begin_update(key, cls=Order, /, **values):
    return task.async_(lambda: update(key, cls, **values))


def refusal(key, cls=Order, /, **values):
    """Make a change that is not saved, and return the cause that its caller is given."""
    with pytest.raises(MaybeHandled) as caught:
        update(key, cls, **values)
    word, cause = caught.value.reason
    assert word == "not_saved"
    return cause


def states(cls=Order):
    return {one.key: one.state for one in horde.stored_states("shop", cls, timeout=PATIENCE)}


def save_of(key, state, cls=Order, expected=None, tag="1"):
    """Return the write of a state as older code makes it, without a row."""
    return Write(
        identity((cls, key)), (cls, key), expected, StateRow(encode_stored(state), tag, None, 0)
    )


def save_with_row(table, key, state, cls=Order, expected=None, tag="1"):
    """Return the write that a key's process makes, for a test that composes its own batch."""
    own = table.user_table(row_of(cls))
    change = own.change(key, own.values(state))
    return save_of(key, state, cls, expected, tag)._replace(user_row=change)


def settled(table, writes):
    """Write a batch; return True or the type of the error by key. What was too slow is repeated."""
    outcomes = {}
    while writes:
        results = [*zip(writes, table.write(writes), strict=True)]
        outcomes |= {write.child[1]: result is True or type(result) for write, result in results}
        writes = [write for write, result in results if "is too slow" in str(result)]
    return outcomes


def table_of(*columns, name="things", **options):
    return sa.Table(name, sa.MetaData(), *columns, mysql_charset="utf8mb4", **options)


def engine_of(db):
    driver = {"sqlite": "sqlite", "postgres": "postgresql+psycopg"}.get(db.kind, "mysql+pymysql")
    engine = sa.create_engine(f"{driver}://", creator=db.connect, poolclass=sa.StaticPool)
    db.stack.callback(engine.dispose)
    return engine


class Shop:
    """The horde "shop" and its database."""

    def __init__(self, db, case, monkeypatch):
        self.db = db
        self.case = case
        self.monkeypatch = monkeypatch
        self.engine = engine_of(db)
        self.is_running = False

    def start(self, **options):
        self.stop()
        self.case.start_supervised(horde_spec("shop", **{"store": self.db.url} | options))
        self.is_running = True

    def stop(self):
        if self.is_running:
            self.case.stop_supervised("shop")
        self.is_running = False

    def keep_things_in(self, table, function=dict, **options):
        """Give ``Thing`` a row. The table is created, unless it is just a name."""
        if not isinstance(table, str):
            table.metadata.create_all(self.engine)
        self.monkeypatch.setattr(Thing, "row", horde.Row(table, function, **options))

    def run(self, statement):
        with self.engine.begin() as connection:
            result = connection.execute(statement)
            return [*map(tuple, result)] if result.returns_rows else None

    def row(self, key, columns="status, cents"):
        rows = self.run(sa.select(sa.text(columns)).where(ORDERS.c.number == key))
        return rows[0] if rows else None

    def assert_in_step(self, cls=Order):
        """Check that the table of orders has exactly the rows of the saved states."""
        rows = self.run(sa.select(ORDERS.c["number", *NEW]))
        found = {key: dict(zip(NEW, values, strict=True)) for key, *values in rows}
        assert found == {key: row for key, x in states(cls).items() if (row := order_row(x))}

    @contextmanager
    def transaction(self, *statements):
        """Keep a transaction of somebody else open, and commit it after the block."""
        if self.db.kind == "postgres":  # there the level is set inside the transaction
            statements = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED", *statements
        cursor = self.db.hold(*statements)
        with closing(cursor):
            yield cursor
            cursor.execute("COMMIT")


@pytest.fixture
def empty_shop(db, otpy_case, monkeypatch):
    """A running horde, whose database has no tables of the user yet."""
    made = Shop(db, otpy_case, monkeypatch)
    made.start()
    return made


@pytest.fixture
def shop(empty_shop):
    METADATA.create_all(empty_shop.engine)
    return empty_shop
