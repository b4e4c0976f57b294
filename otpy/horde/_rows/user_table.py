"""Checks the table of a ``horde.Row`` against the database, and turns states into writes."""

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import product
from typing import Any
from uuid import UUID

from otpy.horde._rows.change import Parameters, RowChange, Statement
from otpy.horde._rows.models import Ask, Expression, Model, Values
from otpy.horde._rows.row import Row
from otpy.horde._rows.vendors import Vendor
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown, text_of, type_name
from otpy.terms.values import is_tuple

TEXT = re.compile("char|text|clob")
# The Python types of key that fit each SQL type, for columns whose model does not define a type.
KEY_TYPES: dict[re.Pattern[str], tuple[type, ...]] = {
    re.compile(r"\b(tiny|small|medium|big)?int(eger)?\b|numeric|decimal"): (int,),
    re.compile("uuid"): (UUID,),
    re.compile("bytea|binary|blob"): (bytes, UUID),
    re.compile(""): (str, UUID),
}


class UserTable:
    """The table of a ``horde.Row``.

    In a simulation ``vendor`` is None: no table exists, and the values are only validated. The
    methods that take a key run the user's code, and turn any failure into ``BadArgument``.
    """

    def __init__(self, row: Row, vendor: Vendor | None, ask: Ask) -> None:
        """Raises ``StoreError``, or ``BadArgument`` if the table is missing or unsuitable."""
        self.function = row._function
        self.model = model = row._model
        self.vendor = vendor
        self.key = model.key
        self.name = ""
        self.backend: Any = None
        self.types: dict[str, str] = {}  # the SQL type of each key column
        self.columns: set[str | None] = set()  # the names that the table had when it was looked up
        self.defaults: dict[str, Expression] = {}  # the result of ``Vendor.defaults``
        if vendor is not None:
            self.name = ".".join(map(vendor.quoted, model.path))
            self.backend = model.backend(vendor.name, ask)
            self._look_up(vendor, ask)
        self.key_types = {column: self._key_types(column) for column in self.key}

    def _look_up(self, vendor: Vendor, ask: Ask) -> None:
        known_as = self._known_as
        *_, schema, name = None, *self.model.path
        table = {"schema": schema, "name": name, "quoted": self.name}
        types = {known_as(column): kind.lower() for column, kind in ask(vendor.columns, **table)}
        if not types:
            raise BadArgument("the database of the horde's store has no such table; migrate first")
        if missing := [one for one in self.model.fields or self.key if known_as(one) not in types]:
            raise BadArgument(f"it has no column {', '.join(missing)}; migrate first")
        if vendor.weak_engine and (engines := ask(vendor.weak_engine, **table)):
            raise BadArgument(f"its engine {engines[0][0]} has no transactions; use InnoDB")
        parts = ask(vendor.unique, **table)
        self.key = self.key or [column for column, _, is_primary in parts if is_primary]
        indexes = defaultdict[Any, set[str | None]](set)
        for column, index, _ in parts:
            indexes[index].add(known_as(column))
        if not any(columns <= {*map(known_as, self.key)} for columns in indexes.values()):
            lacking = f"unique constraint on {', '.join(self.key)}" if self.key else "primary key"
            raise BadArgument(f"it has no {lacking}; add one, or name a unique column with key=")
        self.types = {column: types[known_as(column)] for column in self.key}
        self.columns = {*types}
        self.defaults = vendor.defaults(ask, **table)

    def _known_as(self, column: str | None) -> str | None:
        assert self.vendor is not None
        return column.lower() if column and self.vendor.ignores_case else column

    def _key_types(self, column: str) -> tuple[type, ...]:
        if kind := self.model.key_type(column):
            return (kind,)
        if not self.types.get(column):
            return str, int, bytes, UUID
        return next(kinds for name, kinds in KEY_TYPES.items() if name.search(self.types[column]))

    # Converting a key and a state to a row.

    def values(self, state: Any) -> Values | None:
        try:
            values = self.function(state)
        except Exception as error:
            raise BadArgument(f"its function raises {_described(error)}") from error
        if values is not None and not isinstance(values, Mapping):
            raise BadArgument(
                f"its function returns a {type_name(values)}; expected a dict or None"
            )
        column = self.model.column
        return None if values is None else {column(name): one for name, one in values.items()}

    def change(
        self, key: Any, values: Values | None, last: RowChange | None = None
    ) -> RowChange | None:
        """Return the write that gives the row these values, or None if there is nothing to write.

        ``last`` is the server's previous write, whose converted key and defaults can be reused.
        """
        if values is None:
            return self._deletion(key)
        parts = self._parts(key)
        if wrong := [column for column, x in parts.items() if values.get(column, x) != x]:
            raise BadArgument(
                f"the column {wrong[0]} takes the key of the server; leave it out of the "
                "function's result"
            )
        if self.vendor is None:
            return None
        own = self._parameters({x: value for x, value in values.items() if x not in parts})
        if last is not None and last.values is not None and last.values.keys() == own.keys():
            return last._replace(values=own)
        try:
            defaults = self.model.defaults({**values, **parts}, self.backend)
        except Exception as error:
            raise BadArgument(f"its model raises {_described(error)}") from error
        rest = self._key_parameters(parts) | self._parameters(defaults)
        counter = self.model.counter and self.vendor.quoted(self.model.counter)
        condition = self._condition(parts)
        return RowChange(self.model.title, self.name, condition, own, rest, counter=counter)

    def named_columns(self, state: Any) -> frozenset[str]:
        """Return the quoted columns that the function names for a state that was saved earlier.

        That state may be older than the code or the table, so whatever does not fit is left out.
        """
        assert self.vendor is not None
        try:
            fields = [*(self.function(state) or ())]
        except Exception:  # noqa: BLE001 - the function has never written a row for this state
            return frozenset()
        named: set[str] = set()
        for field in fields:
            with suppress(BadArgument):
                column = self.model.column(field)
                quoted = self.vendor.quoted(column)
                if column not in self.key and self._known_as(column) in self.columns:
                    named.add(quoted)
        return frozenset(named)

    def with_resets(self, change: RowChange, named: frozenset[str]) -> RowChange:
        """Let ``change`` also reset the columns of ``named`` that it leaves out.

        They get what they would get in a new row. This runs no code of the user.
        """
        assert self.vendor is not None
        if change.values is None or named <= change.values.keys():
            return change
        resets = (
            (one, change.rest.get(one, self.defaults.get(one.lower(), self.vendor.default)))
            for one in sorted(named - change.values.keys())
        )
        return change._replace(resets=tuple(resets))

    def _deletion(self, key: Any) -> RowChange | None:
        if self.vendor is None:
            return None
        try:
            own = self._condition(self._parts(key))
        except BadArgument:
            # A key that does not fit the columns has no row, but its server must be deletable.
            return None
        return RowChange(self.model.title, self.name, own, None, {})

    def _parts(self, key: Any) -> Values:
        """Split a key into a value for each key column. Raises ``BadArgument``."""
        parts: tuple[Any, ...] = key if is_tuple(key) and len(self.key) > 1 else (key,)
        kinds = [*self.key_types.values()]
        fits = len(parts) == len(kinds) and all(map(isinstance, parts, kinds))
        if self.key and not fits:
            wanted = ", ".join(f"{x}: {kinds[0].__name__}" for x, kinds in self.key_types.items())
            raise BadArgument(
                f"the key {shown(key):.80} does not fit its columns ({wanted}); convert the key, "
                "or name other columns with key="
            )
        return dict(zip(self.key, parts, strict=False))

    def _key_parameters(self, parts: Values) -> Parameters:
        # Without a model, nothing else converts a UUID: the user's function never sees the key.
        if type(self.model) is Model:
            parts = {x: str(part) if type(part) is UUID else part for x, part in parts.items()}
        return self._parameters(parts)

    def _condition(self, parts: Values) -> Statement:
        assert self.vendor is not None
        terms: dict[str, Any] = {}
        for column, (name, value) in zip(parts, self._key_parameters(parts).items(), strict=True):
            # The plain comparison uses the index. For text, an exact comparison is added below.
            terms[f"{name} = %s"] = value
            if type(parts[column]) is str and TEXT.search(self.types[column]):
                terms[self.vendor.same_text.format(name)] = value
        return Statement(" AND ".join(terms), tuple(terms.values()))

    def _parameters(self, values: Values) -> Parameters:
        assert self.vendor is not None
        parameters = Parameters()
        for column, value in values.items():
            try:
                if type(value) is not Expression:
                    value = self.vendor.parameter(
                        self.model.to_database(column, value, self.backend)
                    )
            except Exception as error:
                raise BadArgument(f"{column} cannot take its value: {_described(error)}") from error
            parameters[self.vendor.quoted(column)] = value
        return parameters

    # Converting a row back to its key.

    def keys_of(self, row: Sequence[Any]) -> list[Any]:
        """Return the keys for which a row's key columns may stand, the likeliest first."""
        readings = map(self._readings, self.key, row)
        return [parts[0] if len(parts) == 1 else parts for parts in product(*readings)]

    def _readings(self, column: str, stored: Any) -> list[Any]:
        if self.types[column] == "character":  # PostgreSQL pads CHAR(n) values with spaces
            stored = stored.rstrip(" ")
        value = self.model.from_database(column, stored, self.backend)
        kinds = self.key_types[column]
        readings = [value] if isinstance(value, kinds) else []
        for kind in kinds:
            with suppress(TypeError, ValueError):
                readings.append(kind(value.decode() if type(value) is bytes else str(value)))
        return [*dict.fromkeys(readings)] or [str(value)]


def _described(error: Exception) -> str:
    return f"{type_name(error)}: {text_of(error)}"
