"""The ways to describe a user's table: by its name, with Django, or with SQLAlchemy.

A *field* is what the user's function names, and a *column* is what the database knows. Each library
has its own ways to store a time or an enum, so the model converts the values, and otpy never does.
"""

import sys
from collections.abc import Callable, Mapping
from contextlib import closing
from datetime import datetime
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown, type_name

PLAIN = (type(None), bool, int, float, str, bytes)
Values = Mapping[str, Any]  # by column
Ask = Callable[..., list[tuple[Any, ...]]]  # runs a query in the horde's store


class Expression(NamedTuple):
    """A default that the database computes."""

    sql: str


class Model:
    """A table that is known only by its name, and the base class of the others.

    The argument ``backend`` is what the method of that name has returned.
    """

    def __init__(self, path: list[str], key: tuple[str, ...]) -> None:
        self.path = path  # the name of the table, after that of its schema if there is one
        self.title = ".".join(path)
        self.key = [*map(self.column, key)]  # empty if only the database knows the primary key

    def columns(self) -> list[str]:
        """Return the columns that the table must have."""
        return self.key

    def column(self, field: str) -> str:
        """Return the column of a field. Raises ``BadArgument``."""
        return field

    def key_type(self, column: str) -> type | None:
        """Return the type of the keys in a column, if the model says."""
        return None

    def backend(self, vendor: str, ask: Ask) -> Any:
        """Return what conversions must know of the database. This may block."""

    def defaults(self, given: Values, backend: Any) -> Values:
        """Return the values that the other columns get in a new row."""
        return {}

    def to_database(self, column: str, value: Any, backend: Any) -> Any:
        """Return a value as the driver gets it."""
        if type(value) not in PLAIN:
            raise TypeError(
                f"a table that is given by its name takes no {type_name(value)}; convert the value "
                "in the function, or pass a model to horde.Row"
            )
        return value

    def from_database(self, column: str, value: Any, backend: Any) -> Any:
        """Undo the conversion of a key."""
        return value

    def _among(self, columns: Mapping[str, str], field: str) -> str:
        if field not in columns:
            raise BadArgument(
                f"the model of the table {self.title} has no field {shown(field):.80}; expected "
                f"one of {', '.join(columns)}"
            )
        return columns[field]


class DjangoModel(Model):
    def __init__(self, model: Any, key: tuple[str, ...]) -> None:
        meta = model._meta
        if meta.abstract or meta.concrete_model._meta.parents:
            raise _not_one_table(model)
        self.model = model
        self.fields = {field.column: field for field in meta.concrete_fields}
        self.names = {name: x.column for x in meta.concrete_fields for name in (x.name, x.attname)}
        primary = tuple(field.name for field in getattr(meta, "pk_fields", [meta.pk]))
        super().__init__(meta.db_table.replace("`", '"').strip('"').split('"."'), key or primary)

    def columns(self) -> list[str]:
        return [*self.fields]

    def column(self, field: str) -> str:
        return self._among(self.names, field)

    def key_type(self, column: str) -> type | None:
        field = self.fields[column]
        while field.is_relation:
            field = field.target_field
        kind = field.get_internal_type()
        if kind.endswith(("IntegerField", "AutoField")):
            return int
        return {"CharField": str, "SlugField": str, "TextField": str, "UUIDField": UUID}.get(kind)

    def backend(self, vendor: str, ask: Ask) -> Any:
        from django.db import connections, router

        wrapper: Any = connections.create_connection(router.db_for_write(self.model))
        if wrapper.vendor != vendor:
            raise BadArgument(
                f"its model is in {wrapper.vendor}, but the horde's store is in {vendor}; give "
                f"the horde store=otpy.django.DatabaseStore({wrapper.alias!r})"
            )
        with closing(wrapper):  # for MySQL, Django asks the server once, which a key must not do
            _ = wrapper.features.has_native_uuid_field
        return wrapper

    def defaults(self, given: Values, backend: Any) -> Values:
        instance = self.model(**{self.fields[x].attname: value for x, value in given.items()})
        others = [x for x in self.fields.values() if not (x.column in given or x.generated)]
        values = {field.column: field.pre_save(instance, True) for field in others}
        # An expression stands for ``db_default``, which the database applies by itself.
        return {
            column: value
            for column, value in values.items()
            if value is not None and not hasattr(value, "resolve_expression")
        }

    def to_database(self, column: str, value: Any, backend: Any) -> Any:
        value = self.fields[column].get_db_prep_save(value, backend)
        if isinstance(value, datetime) and value.tzinfo is None and backend.vendor == "postgresql":
            # Without USE_TZ, Django relies on the time zone that it gives its own sessions.
            zone = backend.timezone_name
            return value.replace(tzinfo=ZoneInfo(zone)) if zone else value
        return value

    def from_database(self, column: str, value: Any, backend: Any) -> Any:
        convert = getattr(self.fields[column], "from_db_value", None)
        return value if convert is None else convert(value, None, backend)


class AlchemyModel(Model):
    def __init__(self, given: Any, key: tuple[str, ...]) -> None:
        from sqlalchemy import bindparam

        table = getattr(given, "__table__", given)
        mapper = getattr(given, "__mapper__", None)
        if mapper is not None and (mapper.inherits is not None or len(mapper.tables) > 1):
            raise _not_one_table(given)
        self.fields = {str(column.name): column for column in table.columns}
        self.converted_in_sql = {
            column
            for column, field in self.fields.items()
            if field.type.bind_expression(bindparam("value", type_=field.type)) is not None
        }
        named = [*table.columns.items(), *(mapper or table).columns.items()]
        self.names = {name: str(x.name) for name, x in named if table.columns.contains_column(x)}
        super().__init__([str(name) for name in (table.schema, table.name) if name], key)
        self.key = self.key or [str(column.name) for column in table.primary_key]

    def columns(self) -> list[str]:
        return [*self.fields]

    def column(self, field: str) -> str:
        return self._among(self.names, field)

    def key_type(self, column: str) -> type | None:
        from sqlalchemy import Integer, String, Uuid

        kind: Any = self.fields[column].type
        if issubclass(type(kind), Uuid):
            return UUID if kind.as_uuid else str
        return int if isinstance(kind, Integer) else str if isinstance(kind, String) else None

    def backend(self, vendor: str, ask: Ask) -> Any:
        from sqlalchemy import create_engine

        driver = {"postgresql": "+psycopg", "mysql": "+pymysql"}.get(vendor, "")
        dialect = create_engine(f"{vendor}{driver}://", paramstyle="named").dialect
        if vendor == "mysql":  # this engine never connects, so it cannot find that out itself
            dialect.supports_sequences = "MariaDB" in ask("SELECT VERSION()")[0][0]
        return dialect

    def defaults(self, given: Values, backend: Any) -> Values:
        context = InsertContext({self.fields[x].key: value for x, value in given.items()})
        values: dict[str, Any] = {}
        for column, field in self.fields.items():
            default = field.default
            if default is None or column in given:
                continue
            if default.is_sequence:
                if backend.supports_sequences and not default.optional:
                    values[column] = _expression(default.next_value(), backend)
            elif default.is_clause_element:
                values[column] = _expression(default.arg, backend)
            else:
                values[column] = default.arg(context) if default.is_callable else default.arg
                context.current_parameters[field.key] = values[column]
        return values

    def to_database(self, column: str, value: Any, backend: Any) -> Any:
        if column in self.converted_in_sql:  # an encrypted column must not get the plain text
            raise TypeError("its type has a bind_expression; convert the value in Python instead")
        convert = self.fields[column].type.dialect_impl(backend).bind_processor(backend)
        return value if convert is None else convert(value)

    def from_database(self, column: str, value: Any, backend: Any) -> Any:
        convert = self.fields[column].type.dialect_impl(backend).result_processor(backend, None)
        return value if convert is None else convert(value)


class InsertContext(NamedTuple):
    """What SQLAlchemy passes to a default that depends on the other values of its row."""

    current_parameters: dict[str, Any]

    def get_current_parameters(self, isolate_multiinsert_groups: bool = True) -> Values:
        return self.current_parameters


def _expression(clause: Any, backend: Any) -> Expression:
    return Expression(
        f"({clause.compile(dialect=backend, compile_kwargs={'literal_binds': True})})"
    )


def _not_one_table(model: type) -> BadArgument:
    return BadArgument(
        f"horde.Row: {model.__name__} is abstract or extends another model's table; expected a "
        "model that has all its fields in one table of its own"
    )


def model_of(table: Any, key: tuple[str, ...]) -> Model:
    """Return the model for the arguments of a ``Row``. Raises ``BadArgument``."""
    if isinstance(table, str) and table.count(".") <= 1 and all(table.split(".")):
        return Model(table.split("."), key)
    django, alchemy = sys.modules.get("django.db.models"), sys.modules.get("sqlalchemy")
    if django is not None and isinstance(table, type(django.Model)):
        return DjangoModel(table, key)
    if alchemy is not None and isinstance(getattr(table, "__table__", table), alchemy.Table):
        return AlchemyModel(table, key)
    raise BadArgument(
        f"horde.Row: {shown(table):.80} is not a table; expected a Django model, an SQLAlchemy "
        "table or mapped class, or the name of a table"
    )
