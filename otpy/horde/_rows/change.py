"""One write to a user's table, and its statements."""

from typing import Any, NamedTuple

from otpy.horde._rows.models import Expression

Parameters = dict[str, Any]  # the converted values of a row, by quoted column name


class Statement(NamedTuple):
    """SQL with a ``%s`` for each of its parameters."""

    sql: str
    parameters: tuple[Any, ...]


class RowChange(NamedTuple):
    """The write or deletion of one server's row. It holds plain values, so any thread may use it.

    Upserts are avoided on purpose. MySQL's upsert matches on any unique column, so it could
    overwrite another server's row. PostgreSQL's upsert fails even for an existing row if the table
    has gained a column without a default.
    """

    title: str  # the table's name for messages
    table: str
    own: Statement  # the WHERE condition that selects this server's row
    values: Parameters | None  # None deletes the row
    rest: Parameters  # the values that only an insert needs: the key and the defaults
    # The columns that an update sets back to their defaults, because ``values`` no longer has them.
    resets: tuple[tuple[str, Any], ...] = ()
    counter: str | None = None  # the column of an optimistic lock, which each update increments

    @property
    def shape(self) -> tuple[str, ...]:
        """The table and the columns that are written.

        A missing table, column or privilege fails all changes of the same shape, so they can share
        a transaction.
        """
        return self.title, *sorted(self.updated)

    @property
    def updated(self) -> Parameters:
        """The values that an existing row gets."""
        count = (
            {column: Expression(f"COALESCE({column}, 0) + 1")} if (column := self.counter) else {}
        )
        return dict(self.resets) | count | (self.values or {})

    @property
    def size(self) -> int:
        values = (*self.updated.values(), *self.rest.values())
        texts = (one.encode() if type(one) is str else one for one in values)
        return sum(len(one) for one in texts if type(one) is bytes)

    def statements(
        self, guard: str = "TRUE", lock: str = "", may_be_new: bool = True
    ) -> list[Statement]:
        """Return the statements, which take effect only if the SQL condition ``guard`` holds.

        ``lock`` is a locking clause for the subquery that tests whether the row exists already.
        """
        own, key = self.own
        if self.values is None:
            return [Statement(f"DELETE FROM {self.table} WHERE {own} AND {guard}", key)]
        statements: list[Statement] = []
        if updated := self.updated:
            pairs = ", ".join(f"{column} = {_placeholder(x)}" for column, x in updated.items())
            update = f"UPDATE {self.table} SET {pairs} WHERE {own} AND {guard}"
            statements.append(Statement(update, (*_parameters(updated), *key)))
        if may_be_new:
            insert, given = self.insert()
            is_new = f"NOT EXISTS (SELECT 1 FROM {self.table} WHERE {own} {lock})"
            statements.append(Statement(f"{insert} WHERE {guard} AND {is_new}", (*given, *key)))
        return statements

    def insert(self) -> Statement:
        """Return the statement that inserts the row, and fails if the row exists."""
        new = (self.values or {}) | self.rest
        placeholders = ", ".join(map(_placeholder, new.values()))
        return Statement(
            f"INSERT INTO {self.table} ({', '.join(new)}) SELECT {placeholders}",
            _parameters(new),
        )

    def probe(self, lock: str) -> Statement:
        """Return a query for whether the row exists, and whether the clause ``lock`` locks it."""
        own, key = self.own
        row = f"SELECT 1 FROM {self.table} WHERE {own}"
        return Statement(f"SELECT ({row}), ({row} {lock})", key + key)

    def dry_run(self) -> str:
        """Return a statement that fails if the table, a column or the right to update is missing.

        It contains no value and fires no trigger, so no single row can make it fail.
        """
        if not self.updated:
            return f"EXPLAIN SELECT 1 FROM {self.table} WHERE FALSE"
        pairs = ", ".join(f"{column} = NULL" for column in self.updated)
        return f"EXPLAIN UPDATE {self.table} SET {pairs} WHERE FALSE"


def _parameters(values: Parameters) -> tuple[Any, ...]:
    return tuple(one for one in values.values() if type(one) is not Expression)


def _placeholder(value: Any) -> str:
    return value.sql.replace("%", "%%") if type(value) is Expression else "%s"
