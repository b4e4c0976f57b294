"""SQLAlchemy's view of the horde's database: its dialect, and how each type converts a value."""

from collections.abc import Callable
from typing import Any

from sqlalchemy import BindParameter, Cast, Function, TypeCoerce, bindparam, create_engine

# Relies on internals of SQLAlchemy: ``Cast.clause`` and ``TypeCoerce.typed_expression``. If these
# change, a type that only casts its values is refused. Check with tests/horde/test_row_models.py.

DRIVERS = {"postgresql": "+psycopg", "mysql": "+pymysql", "mariadb": "+pymysql"}


class AlchemyBackend:
    def __init__(self, vendor: str, is_mariadb: bool) -> None:
        self.dialect = _dialect(vendor)
        # A program can reach MariaDB as "mysql" or as "mariadb", and each has its own variants.
        self._other_dialect = _dialect("mariadb") if is_mariadb else None
        if vendor == "mysql":
            self.dialect.supports_sequences = is_mariadb
        self._converters: dict[Any, Callable[[Any], Any] | None] = {}  # by column

    def to_database(self, column: Any, value: Any) -> Any:
        """Convert a value for the driver. Raises ``TypeError`` if that would need SQL."""
        if column not in self._converters:
            self._converters[column] = self._converter(column.type)
        convert = self._converters[column]
        return value if convert is None else convert(value)

    def _converter(self, kind: Any) -> Any:
        parameter = _bare_parameter(kind, self.dialect)
        # otpy does not run conversions in SQL, so an encrypted column would get the plain text.
        if parameter is None or self._converts_in_other_dialect(kind):
            raise TypeError(
                "the column's type has a bind_expression, which otpy does not run; convert the "
                "value in Python instead"
            )
        return parameter.type.dialect_impl(self.dialect).bind_processor(self.dialect)

    def _converts_in_other_dialect(self, kind: Any) -> bool:
        if self._other_dialect is None:
            return False
        try:
            return _bare_parameter(kind, self._other_dialect) is None
        except Exception:  # noqa: BLE001 - a type need not know a dialect that its program never uses
            return False


def _dialect(name: str) -> Any:
    return create_engine(f"{name}{DRIVERS.get(name, '')}://", paramstyle="named").dialect


def _bare_parameter(kind: Any, dialect: Any) -> Any:
    """Return the parameter that carries a value of this type, or None if SQL converts the value.

    A cast does not count as a conversion, because the column's type has the same effect.
    """
    given: Any = bindparam("value", type_=kind)
    expression = kind.dialect_impl(dialect).bind_expression(given)
    if expression is None:
        return given
    inner = _without_casts(expression)
    return inner if issubclass(type(inner), BindParameter) and inner.key == given.key else None


def _without_casts(expression: Any) -> Any:
    if issubclass(type(expression), Cast):
        return _without_casts(expression.clause)
    if issubclass(type(expression), TypeCoerce):
        return _without_casts(expression.typed_expression)
    # SQLite writes these two casts as functions, and reads JSON just as well without them.
    if issubclass(type(expression), Function) and expression.name.lower() in ("json", "jsonb"):
        return _without_casts(*expression.clauses)
    return expression
