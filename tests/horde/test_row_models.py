"""The tables that a ``horde.Row`` takes, with their names, types, keys and defaults."""

import asyncio
import enum
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from uuid import NAMESPACE_URL, uuid5

import pytest
import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.dialects import postgresql, sqlite

from otpy import BadArgument, StartError, StoreRefused, horde
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.row_shop import ORDERS, Order, Thing, refusal, save_with_row, table_of, update
from tests.horde.row_shop import empty_shop as empty_shop
from tests.horde.row_shop import shop as shop

TEXT = "100% %s %(id)s :id ; 'x' \"y\" ? \\ 🙂"


class Colour(enum.Enum):
    RED = "r"


class Words(sa.TypeDecorator):
    impl = sa.String(50)
    cache_ok = True

    def process_bind_param(self, value, dialect):
        return value and " ".join(value)


class Shouted(sa.TypeDecorator):
    """The database converts its values, as with an encrypted column."""

    impl = sa.String(50)
    cache_ok = True

    def bind_expression(self, value):
        return sa.func.upper(value)


class ByDialect(sa.TypeDecorator):
    impl = sa.String(50)
    cache_ok = True

    def __init__(self, chosen):
        super().__init__()
        self.chosen = chosen

    def load_dialect_impl(self, dialect):
        return dict.fromkeys(("sqlite", "postgresql", "mysql"), self.chosen)[dialect.name]


def bound_as(expression):
    class Bound(sa.TypeDecorator):
        impl = sa.String(50)
        cache_ok = True

        def bind_expression(self, value):
            return expression(value)

    return Bound()


def variant(kind):
    return sa.String(50).with_variant(kind, "sqlite", "postgresql", "mysql")


CAST = bound_as(lambda value: sa.cast(value, sa.String(50)))
AT = datetime(2027, 3, 1, 1, 2, 3, 456, timezone(timedelta(hours=-3)))
TYPES = [
    (sa.Numeric(12, 2), Decimal("-1234567890.10")),
    (sa.Double, 0.1),
    (sa.BigInteger, -(2**63)),
    (sa.Boolean, True),
    (sa.DateTime(timezone=True), AT),
    (sa.DateTime, AT),
    (sa.TIMESTAMP(timezone=True), AT.replace(tzinfo=None)),
    (sa.Date, AT.date()),
    (sa.Time, AT.time()),
    (sa.Interval, timedelta(days=-1, seconds=5)),
    (sa.Uuid, uuid5(NAMESPACE_URL, "a")),
    (sa.Enum(Colour), Colour.RED),
    (sa.JSON, {"a": [1, None, TEXT]}),
    (sa.Text, TEXT),
    (sa.LargeBinary, bytes(range(256))),
    (sa.PickleType, {1, 2}),
    (Words, ["green", "tea"]),
    (CAST, TEXT),
    (variant(CAST), TEXT),
    (ByDialect(CAST), TEXT),
    (variant(bound_as(lambda value: value)), TEXT),
    (variant(bound_as(lambda value: sa.type_coerce(value, Words))), ["green", "tea"]),
    (sa.String(50).with_variant(Shouted(), "oracle"), TEXT),
    (sa.JSON().with_variant(postgresql.JSONB(), "postgresql"), {"a": TEXT}),
]
POSTGRES_TYPES = [
    (postgresql.JSONB, {"a": TEXT}),
    (sa.ARRAY(sa.Integer), [1, 2]),
    (sa.ARRAY(sa.Integer), []),
    (sa.ARRAY(sa.Text), [TEXT, None]),
    (sa.ARRAY(sa.Enum(Colour)), [Colour.RED]),
    (postgresql.INET, "192.0.2.1"),
    (sa.Double, float("inf")),
]


def id_column():
    return sa.Column("id", sa.Integer, primary_key=True)


def test_values_are_stored_as_sqlalchemy_stores_them(empty_shop, db):
    types = TYPES + (POSTGRES_TYPES if db.kind == "postgres" else [])
    values = {f"c{at}": value for at, (_, value) in enumerate(types)}
    nulls = dict.fromkeys(values)
    things = table_of(id_column(), *(sa.Column(f"c{at}", x) for at, (x, _) in enumerate(types)))
    empty_shop.keep_things_in(things)

    def stored(key):
        return db.sql(f"SELECT * FROM things WHERE id = {key}")[0][1:]

    empty_shop.run(things.insert().values(id=1, **values))
    empty_shop.run(things.insert().values(id=2, **nulls))
    for given, twin in ((values, 1), (nulls, 2), (values, 1)):
        update(3, Thing, **given)
        assert stored(3) == stored(twin)
    table = db.table("shop")
    table.write([save_with_row(table, 4, values, Thing), save_with_row(table, 5, nulls, Thing)])
    assert (stored(4), stored(5)) == (stored(1), stored(2))


def test_a_type_that_converts_in_sql_is_not_written_unconverted(empty_shop, db):
    types = {
        "direct": Shouted(),
        "variant": variant(Shouted()),
        "loaded": ByDialect(Shouted()),
        "nested": variant(ByDialect(Shouted())),
        "in_cast": variant(bound_as(lambda value: sa.cast(sa.func.upper(value), sa.Text))),
        "of_cast": variant(bound_as(lambda value: sa.func.upper(sa.cast(value, sa.Text)))),
        "masked": variant(bound_as(lambda value: sa.cast("***", sa.Text))),
    }
    if db.kind == "mariadb":
        types["mariadb"] = sa.String(50).with_variant(Shouted(), "mariadb")
    columns = [sa.Column(*one) for one in types.items()]
    empty_shop.keep_things_in(table_of(id_column(), sa.Column("cents", sa.Integer), *columns))
    for key, name in enumerate(types, 1):
        assert "bind_expression" in refusal(key, Thing, **{name: "quiet"})
    update(0, Thing, cents=5)  # such a column does no harm while the function leaves it out
    assert db.sql("SELECT id, cents FROM things") == [(0, 5)]


@only("sqlite")
@pytest.mark.skipif(not hasattr(sqlite, "JSONB"), reason="it is new in SQLAlchemy 2.1")
def test_the_jsonb_of_sqlite_counts_as_a_cast(empty_shop, db):
    things = table_of(
        id_column(), sa.Column("data", sa.JSON().with_variant(sqlite.JSONB(), "sqlite"))
    )
    empty_shop.keep_things_in(things)
    update(1, Thing, data={"a": TEXT})
    assert empty_shop.run(things.select()) == [(1, {"a": TEXT})]


@only("sqlite")
def test_equal_values_of_other_types_are_a_change(empty_shop, db):
    empty_shop.keep_things_in(table_of(id_column(), sa.Column("data", sa.JSON)))
    for value, text in (([1], "[1]"), ([1.0], "[1.0]"), (1, 1), (True, "true")):
        update(1, Thing, data=value)
        assert db.sql("SELECT data FROM things") == [(text,)]
    assert "data cannot take its value" in refusal(1, Thing, data={1})


def test_other_columns_get_their_defaults_once(empty_shop, db):
    def doubled(context):
        values = context.get_current_parameters()
        return values["cents"] * values["factor"]

    things = table_of(
        id_column(),
        sa.Column("cents", sa.Integer),
        sa.Column("factor", sa.Integer, default=2, onupdate=3),
        sa.Column("total", sa.Integer, default=doubled),
        sa.Column("words", Words, default=lambda: ["a", "b"]),
        sa.Column("lowered", sa.Text, default=sa.func.lower("5% :A; \\")),
        sa.Column("colour", sa.Enum(Colour), default=Colour.RED),
        sa.Column("served", sa.Integer, server_default="7"),
        sa.Column("computed", sa.Integer, sa.Computed("served + 1", persisted=True)),
        sa.Column("created", sa.DateTime, default=sa.func.now(), nullable=False),
    )
    empty_shop.keep_things_in(things)
    empty_shop.run(things.insert().values(id=1, cents=5))
    update(2, Thing, cents=5)
    theirs, ours = empty_shop.run(things.select().order_by("id"))
    assert ours[1:-1] == theirs[1:-1]
    assert abs(ours[-1] - theirs[-1]) < timedelta(minutes=30)  # it has the same time zone
    horde.stop("shop", (Thing, 2))
    update(2, Thing, cents=6)
    assert empty_shop.run(things.select().where(things.c.id == 2)) == [(2, 6, *ours[2:])]


@only("sqlite")
def test_a_new_row_gets_the_default_factory_of_a_mapped_dataclass(empty_shop, db):
    class Base(orm.MappedAsDataclass, orm.DeclarativeBase):
        pass

    class Mapped(Base):
        __tablename__ = "things"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        cents: orm.Mapped[int] = orm.mapped_column(default_factory=lambda: 1)
        label: orm.Mapped[str | None] = orm.mapped_column("note", default_factory=lambda: "new")

    empty_shop.keep_things_in(Mapped)
    update(1, Thing, cents=5)
    assert db.sql("SELECT id, cents, note FROM things") == [(1, 5, "new")]


def versioned(kind, **options):
    class Base(orm.DeclarativeBase):
        pass

    class Versioned(Base):
        __tablename__ = "things"
        id = orm.mapped_column(sa.Integer, primary_key=True)
        cents = orm.mapped_column(sa.Integer)
        version = orm.mapped_column("edition", kind, nullable=False)
        __mapper_args__ = options | {"version_id_col": version}

    return Versioned


def test_each_write_advances_the_version_of_an_optimistic_lock(empty_shop, db):
    empty_shop.keep_things_in(versioned(sa.Integer))
    update(1, Thing, cents=5)
    assert db.sql("SELECT cents, edition FROM things") == [(5, 1)]
    db.sql("UPDATE things SET edition = 7")
    update(1, Thing, cents=6)
    assert db.sql("SELECT cents, edition FROM things") == [(6, 8)]


def test_a_version_that_otpy_cannot_advance_is_refused():
    with pytest.raises(BadArgument, match="cannot advance the version_id_col of Versioned"):
        horde.Row(versioned(sa.String(32), version_id_generator=lambda _: "random"), dict)
    horde.Row(versioned(sa.String(32), version_id_generator=False), dict)


@pytest.mark.parametrize("has_sequence", [False, True])
def test_a_unique_column_takes_the_key_and_the_database_numbers_the_rows(
    empty_shop, db, has_sequence
):
    sequence = [sa.Sequence("numbers", start=1)] if has_sequence else []
    things = table_of(
        sa.Column("id", sa.Integer, *sequence, primary_key=True),
        sa.Column("name", sa.String(9), unique=True),
        sa.Column("cents", sa.Integer),
    )
    empty_shop.keep_things_in(things, key="name")
    for cents, key in enumerate("aaab"):
        update(key, Thing, cents=cents)
    assert db.sql("SELECT * FROM things ORDER BY id") == [(1, "a", 2), (2, "b", 3)]


# Names.


def test_a_mapped_class_in_a_schema_has_its_own_names_for_columns(empty_shop, db):
    schema = "main" if db.kind == "sqlite" else f"Of {db.name}"
    if db.kind != "sqlite":
        empty_shop.run(sa.schema.CreateSchema(schema))

    class Base(orm.DeclarativeBase):
        metadata = sa.MetaData(schema=schema)

    class Mapped(Base):
        __tablename__ = "Typed Things"
        number: orm.Mapped[int] = orm.mapped_column("select", primary_key=True)
        cents: orm.Mapped[int] = orm.mapped_column("Group By")
        double = orm.column_property(cents * 2)

    empty_shop.keep_things_in(Mapped, key="number")
    for cents in (1, 2):
        update(7, Thing, cents=cents)
        assert empty_shop.run(sa.select(Mapped.number, Mapped.cents)) == [(7, cents)]
    assert "has no field 'double'" in refusal(7, Thing, double=1)
    assert horde.refresh_rows("shop", Thing).refreshed == 1
    horde.delete("shop", (Thing, 7))
    assert empty_shop.run(sa.select(Mapped.number)) == []


def test_a_table_by_name_takes_plain_values(empty_shop, db):
    types = {"a": sa.Text, "b": sa.Boolean, "c": sa.Double, "d": sa.LargeBinary, "e": sa.Integer}
    things = table_of(id_column(), *(sa.Column(*one) for one in types.items()))
    things.create(empty_shop.engine)
    schema = {"sqlite": "main", "postgres": "public"}.get(db.kind) or db.name
    empty_shop.keep_things_in(f"{schema}.things")
    update(1, Thing, a=TEXT, b=True, c=0.5, d=b"\0\xff", e=None)
    assert empty_shop.run(things.select()) == [(1, TEXT, True, 0.5, b"\0\xff", None)]
    assert "convert the value in the function" in refusal(2, Thing, c=Decimal(1))
    assert "misspelt" in refusal(3, Thing, misspelt=1)
    assert "is not a valid name" in refusal(4, Thing, **{'a"b': 1})
    assert "does not fit its columns (id: int)" in refusal("5", Thing, e=1)


# Keys.


def test_similar_keys_never_share_a_row(shop, db):
    for cents, key in enumerate(["007", "7", "ann", "", "%s :id ';\\"], 1):
        update(key, cents=cents)
    assert "does not fit its columns (number: str)" in refusal(8, cents=9)
    for key in ("Ann", "ann "):
        if db.kind in ("mariadb", "mysql"):  # the column's collation takes them for duplicates
            assert "Duplicate" in refusal(key, cents=9)
        else:
            update(key, cents=9)
        shop.assert_in_step()
        update(key, status="draft")
        horde.delete("shop", (Order, key))
    shop.assert_in_step()


def test_the_key_zero_is_not_replaced_by_an_automatic_number(empty_shop, db):
    empty_shop.keep_things_in(table_of(id_column(), sa.Column("cents", sa.Integer)))
    for cents, key in enumerate([0, 0, 1, -1]):
        update(key, Thing, cents=cents)
    assert db.sql("SELECT * FROM things ORDER BY id") == [(-1, 3), (0, 1), (1, 2)]


def test_a_tuple_fills_the_columns_in_the_order_of_the_primary_key(empty_shop, db):
    db.sql("CREATE TABLE things (n INT, shop VARCHAR(9), cents INT, PRIMARY KEY (shop, n))")
    empty_shop.keep_things_in("things")
    for cents, key in enumerate([("a", 1), ("a", 2), ("b", 1), ("a", 1)]):
        update(key, Thing, cents=cents)
    horde.delete("shop", (Thing, ("a", 2)))
    assert db.sql("SELECT * FROM things ORDER BY shop") == [(1, "a", 3), (1, "b", 2)]
    for key in ("a", (1, "a"), ("a", 1, 2)):
        assert "(shop: str, n: int)" in refusal(key, Thing, cents=1)


@only("sqlite")
def test_the_function_may_repeat_the_key_but_not_change_it(shop):
    shop.keep_things_in(ORDERS)
    update("a", Thing, number="a", status="new")
    assert "number takes the key" in refusal("a", Thing, number="b")


def test_a_key_needs_a_unique_constraint_of_its_own(empty_shop, db):
    db.sql("CREATE TABLE things (a INT, b INT, UNIQUE (a, b))")
    if db.kind in ("sqlite", "postgres"):
        db.sql("CREATE UNIQUE INDEX partly ON things (a) WHERE b > 0")
    empty_shop.keep_things_in("things", key="a")
    with pytest.raises(StartError, match="no unique constraint on a; add one"):
        update(1, Thing, b=1)
    with pytest.raises(StoreRefused, match="no primary key; add one"):
        db.table().user_table(horde.Row("things", dict))


@only("mariadb", "mysql")
def test_a_table_without_transactions_is_refused(empty_shop):
    empty_shop.keep_things_in(table_of(id_column(), mysql_engine="MyISAM"))
    with pytest.raises(StartError, match="MyISAM has no transactions; use InnoDB"):
        update(1, Thing)


# Bad arguments.


@pytest.mark.parametrize(
    ("table", "function", "key", "words"),
    [
        (dict, dict, (), "is not a table"),
        ("", dict, (), "is not a table"),
        ("a.b.c", dict, (), "is not a table"),
        (ORDERS.select(), dict, (), "is not a table"),
        (ORDERS, {"status": "new"}, (), "is not a plain function"),
        (ORDERS, asyncio.sleep, (), "is not a plain function"),
        (ORDERS, lambda self, order: {}, (), "without self"),
        (ORDERS, dict, ["number"], "expected a str or a tuple"),
        (ORDERS, dict, "id", "has no field 'id'; expected one of number, status"),
    ],
)
def test_a_bad_argument_raises_at_once(table, function, key, words):
    with pytest.raises(BadArgument, match=words):
        horde.Row(table, function, key=key)


@only("sqlite")
def test_the_function_must_return_a_dict(shop):
    shop.keep_things_in(ORDERS, list)
    assert "returns a list; expected a dict or None" in refusal("a", Thing, status="new")
