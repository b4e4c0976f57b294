"""The ways to describe a user's table: by its name, with Django, or with SQLAlchemy.

A *field* is what the user's function names, and a *column* is what the database knows. Each library
has its own ways to store a time or an enum, so the model converts the values, and otpy never does.
"""

import re
import sys
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from otpy._runtime.offload import blocking
from otpy._system.dates import datetime
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown, type_name
from otpy.terms.values import type_of

# Relies on internals of Django and psycopg: a model's ``concrete_fields`` and ``pk_fields``,
# ``has_native_uuid_field``, ``DatabaseDefault``, ``InsertQuery``, a field's placeholder, and
# psycopg's ``BaseHstoreDumper``. If these change, a class with a ``horde.Row`` cannot be defined or
# used. Check with tests/django/test_rows.py.

PLAIN = (type(None), bool, int, float, str, bytes)
Values = Mapping[str, Any]  # the values of a row, by column name
Ask = Callable[..., list[tuple[Any, ...]]]  # runs a query in the horde's store


class Expression(NamedTuple):
    """A default that the database computes."""

    sql: str


class Model:
    """A table that is known only by its name. This is also the base class of the other models."""

    fields: Mapping[str, Any] = {}  # the library's description of each column
    counter: str | None = None  # the column in which an ORM counts the versions of a row

    def __init__(self, path: list[str], key: tuple[str, ...]) -> None:
        self.path = path  # ``[table]`` or ``[schema, table]``
        self.title = ".".join(path)
        # The key columns. The list is empty if the primary key must be looked up in the database.
        self.key = [*map(self.column, key)]

    def column(self, field: str) -> str:
        """Return the column of a field. Raises ``BadArgument``."""
        return field

    def key_type(self, column: str) -> type | None:
        return None

    def backend(self, vendor: str, ask: Ask) -> Any:
        """Return the library's description of the database, for converting values. May block."""

    def defaults(self, given: Values, backend: Any) -> Values:
        return {}

    def to_database(self, column: str, value: Any, backend: Any) -> Any:
        if type(value) not in PLAIN:
            raise TypeError(
                f"a table that is given only by its name takes no {type_name(value)}; convert the "
                "value in the function that you pass to horde.Row, or pass a model instead of "
                "the name"
            )
        return value

    def from_database(self, column: str, value: Any, backend: Any) -> Any:
        return value

    def _among(self, columns: Mapping[str, str], field: str) -> str:
        if field not in columns:
            raise BadArgument(
                f"the model of the table {self.title} has no field {shown(field):.80}; expected "
                f"one of {', '.join(columns)}"
            )
        return columns[field]


class DjangoModel(Model):
    # Matches placeholders that do no more than cast their value. These can be ignored, because the
    # column's type has the same effect.
    PLAIN_PLACEHOLDER = re.compile(r"(_binary )?%s(::.+)?")
    # Default functions from these modules never block, so they need no thread.
    QUICK_MODULES = ("builtins", "uuid", "django.utils.timezone")

    def __init__(self, model: Any, key: tuple[str, ...]) -> None:
        meta = model._meta
        if meta.abstract or meta.concrete_model._meta.parents:
            raise _not_one_table(model)
        self.model = model
        self.fields = {field.column: field for field in meta.concrete_fields}
        self.names = {name: x.column for x in meta.concrete_fields for name in (x.name, x.attname)}
        primary = tuple(field.name for field in getattr(meta, "pk_fields", [meta.pk]))
        super().__init__(meta.db_table.replace("`", '"').strip('"').split('"."'), key or primary)

    def column(self, field: str) -> str:
        column = self._among(self.names, field)
        if self.fields[column].generated:
            raise BadArgument(f"the database generates {field}, so horde.Row cannot write it")
        return column

    def key_type(self, column: str) -> type | None:
        kind = self._target(column).get_internal_type()
        if kind.endswith(("IntegerField", "AutoField")):
            return int
        return {"CharField": str, "SlugField": str, "TextField": str, "UUIDField": UUID}.get(kind)

    def backend(self, vendor: str, ask: Ask) -> Any:
        from django.db import connections, router

        wrapper: Any = connections.create_connection(router.db_for_write(self.model))
        if wrapper.vendor != vendor:
            raise BadArgument(
                f"the model's database is {wrapper.vendor}, but the horde's store is in {vendor}; "
                f"give the horde store=otpy.django.DatabaseStore({wrapper.alias!r})"
            )
        # On MySQL, Django runs a query when this feature is first read. Read it now, so that the
        # query does not block a durable server later.
        with closing(wrapper):
            _ = wrapper.features.has_native_uuid_field
        return wrapper

    def defaults(self, given: Values, backend: Any) -> Values:
        others = [x for x in self.fields.values() if not (x.column in given or x.generated)]
        functions = [x.default for x in others if x.has_default() and callable(x.default)]
        if all(getattr(one, "__module__", None) in self.QUICK_MODULES for one in functions):
            return self._defaults(given, others)
        # A default function that the user wrote may block, for example on a query.
        return blocking(self._defaults, given, others)

    def _defaults(self, given: Values, others: list[Any]) -> Values:
        from django.db.models.expressions import DatabaseDefault

        instance = self.model(**{self.fields[x].attname: value for x, value in given.items()})
        automatic = self.model._meta.concrete_model._meta.auto_field
        values = {x.column: x.pre_save(instance, True) for x in others if x is not automatic}
        return {x: value for x, value in values.items() if not isinstance(value, DatabaseDefault)}

    def to_database(self, column: str, value: Any, backend: Any) -> Any:
        field = self.fields[column]
        value = field.get_db_prep_save(value, backend)
        if value is None:
            return None
        if hasattr(value, "resolve_expression"):
            raise TypeError("the value is an SQL expression; give a plain value, or use db_default")
        self._check_placeholder(field, value, backend)
        return _as_in_session(value, backend) if backend.vendor == "postgresql" else value

    def _check_placeholder(self, field: Any, value: Any, backend: Any) -> None:
        """Refuse a field that converts in SQL, because an encrypting one would store plain text."""
        older = getattr(field, "get_placeholder", None)
        if (find := getattr(field, "get_placeholder_sql", older)) is None:
            return
        from django.db.models.sql import InsertQuery

        found = find(value, InsertQuery(self.model).get_compiler(connection=backend), backend)
        if not self.PLAIN_PLACEHOLDER.fullmatch(found if isinstance(found, str) else found[0]):
            raise TypeError(
                f"{type_name(field)} converts its values in SQL; expected a field that converts "
                "them in Python"
            )

    def from_database(self, column: str, value: Any, backend: Any) -> Any:
        convert = getattr(self._target(column), "from_db_value", None)
        return value if convert is None else convert(value, None, backend)

    def _target(self, column: str) -> Any:
        field = self.fields[column]
        while field.is_relation:
            field = field.target_field
        return field


def _as_in_session(value: Any, backend: Any) -> Any:
    """Apply the time zone and the adapters that Django gives its own sessions in PostgreSQL."""
    if (kind := type_of(value)) in PLAIN:
        return value
    from psycopg.types.hstore import BaseHstoreDumper
    from psycopg.types.range import Range

    if issubclass(kind, datetime) and value.tzinfo is None and backend.timezone_name:
        return value.replace(tzinfo=ZoneInfo(backend.timezone_name))
    if kind is list:
        return [_as_in_session(one, backend) for one in value]
    if kind is dict:
        return bytes(BaseHstoreDumper(dict).dump(value) or b"").decode()
    if kind is Range and not value.isempty:
        lower, upper = _as_in_session([value.lower, value.upper], backend)
        return Range(lower, upper, value.bounds)
    return value


class AlchemyModel(Model):
    def __init__(self, given: Any, key: tuple[str, ...]) -> None:
        table = getattr(given, "__table__", given)
        mapper = getattr(given, "__mapper__", None)
        if mapper is not None and (mapper.inherits is not None or len(mapper.tables) > 1):
            raise _not_one_table(given)
        self.fields = {str(column.name): column for column in table.columns}
        named = [*table.columns.items(), *(mapper or table).columns.items()]
        self.names = {name: str(x.name) for name, x in named if table.columns.contains_column(x)}
        super().__init__([str(name) for name in (table.schema, table.name) if name], key)
        self.key = self.key or [str(column.name) for column in table.primary_key]
        if mapper is not None and mapper.version_id_col is not None and mapper.version_id_generator:
            self.counter = str(mapper.version_id_col.name)
            if self.key_type(self.counter) is not int:
                raise BadArgument(
                    f"horde.Row cannot advance the version_id_col of {given.__name__}, so a "
                    "session would miss its writes; expected an Integer column. If a trigger or "
                    "your function sets the version, use version_id_generator=False"
                )
        # A mapped dataclass calls these in its ``__init__``, so its columns do not know of them.
        self.factories = {
            self.names[name]: field.default_factory
            for name, field in getattr(given, "__dataclass_fields__", {}).items()
            if name in self.names and callable(field.default_factory)
        }

    def column(self, field: str) -> str:
        return self._among(self.names, field)

    def key_type(self, column: str) -> type | None:
        from sqlalchemy import Integer, String, Uuid

        kind: Any = self.fields[column].type
        if issubclass(type(kind), Uuid):
            return UUID if kind.as_uuid else str
        return int if isinstance(kind, Integer) else str if isinstance(kind, String) else None

    def backend(self, vendor: str, ask: Ask) -> Any:
        from otpy.horde._rows.alchemy_backend import AlchemyBackend

        is_mariadb = vendor == "mysql" and "MariaDB" in ask("SELECT VERSION()")[0][0]
        return AlchemyBackend(vendor, is_mariadb)

    def defaults(self, given: Values, backend: Any) -> Values:
        values = {column: make() for column, make in self.factories.items() if column not in given}
        if self.counter is not None and self.counter not in given:
            values[self.counter] = 1
        given = {**given, **values}
        context = InsertContext({self.fields[x].key: value for x, value in given.items()})
        for column, field in self.fields.items():
            default = field.default
            if default is None or column in given:
                continue
            if default.is_sequence:
                if backend.dialect.supports_sequences and not default.optional:
                    values[column] = _expression(default.next_value(), backend.dialect)
            elif default.is_clause_element:
                values[column] = _expression(default.arg, backend.dialect)
            else:
                values[column] = default.arg(context) if default.is_callable else default.arg
                context.current_parameters[field.key] = values[column]
        return values

    def to_database(self, column: str, value: Any, backend: Any) -> Any:
        return backend.to_database(self.fields[column], value)

    def from_database(self, column: str, value: Any, backend: Any) -> Any:
        dialect = backend.dialect
        convert = self.fields[column].type.dialect_impl(dialect).result_processor(dialect, None)
        return value if convert is None else convert(value)


class InsertContext(NamedTuple):
    """What SQLAlchemy passes to a default that depends on the other values of its row."""

    current_parameters: dict[str, Any]

    def get_current_parameters(self, isolate_multiinsert_groups: bool = True) -> Values:
        return self.current_parameters


def _expression(clause: Any, dialect: Any) -> Expression:
    return Expression(
        f"({clause.compile(dialect=dialect, compile_kwargs={'literal_binds': True})})"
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
