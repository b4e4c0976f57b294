"""A copy of the ledger in memory, for stores that keep rows but run no SQL: Raft and Redis.

The copy is an SQLite database, in which triggers note the rows that a transaction changes.
"""

import sqlite3
from collections.abc import Generator, Sequence

from otpy._runtime.marks import may_use_files
from otpy.cron._machines.raft_ledger import Changes
from otpy.cron._tables import DEFINITIONS, MIGRATIONS, SCHEMA, Row
from otpy.terms.errors import StoreRefused

KEYS = {  # the columns that identify a row
    "otpy_cron_entry": ("name",),
    "otpy_cron_slot": ("name", "slot"),
    "otpy_cron_node": ("holder",),
    "otpy_cron_number": ("name",),
    DEFINITIONS: ("name", "slot"),
}
BY_KEY = {table: " AND ".join(f"{column} = ?" for column in key) for table, key in KEYS.items()}
LOGGED = "CREATE TEMP TABLE changed (owner TEXT, key1 TEXT, key2 TEXT)"


@may_use_files
def new_copy() -> sqlite3.Connection:
    copy = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
    for statement in (*SCHEMA, *MIGRATIONS, LOGGED, *_triggers()):
        copy.execute(statement)
    return copy


def remove_rows(copy: sqlite3.Connection) -> None:
    for table in (*KEYS, "changed"):
        copy.execute(f"DELETE FROM {table}")


def no_tables_of_jobs(store: str) -> StoreRefused:
    return StoreRefused(
        "slot.transaction() needs a ledger in SQLite, PostgreSQL or MySQL, because a "
        f"{store} ledger has no tables of yours"
    )


def _triggers() -> Generator[str]:
    for table, columns in KEYS.items():
        for event, row in (("INSERT", "NEW"), ("UPDATE", "NEW"), ("DELETE", "OLD")):
            keys = [f"{row}.{column}" for column in columns]
            values = ", ".join([f"'{table}'", *keys, "NULL"][:3])
            yield (
                f"CREATE TEMP TRIGGER {table}_{event} AFTER {event} ON main.{table} "
                f"BEGIN INSERT INTO changed VALUES ({values}); END"
            )


def key_of(table: str, row: Sequence[object]) -> Row:
    """Return the table and the columns that identify a row, which are its first ones."""
    return table, *row[: len(KEYS[table])]


def changed_keys(copy: sqlite3.Connection) -> list[Row]:
    return [key_of(table, key) for table, *key in copy.execute("SELECT * FROM changed")]


def read_row(copy: sqlite3.Connection, key: Row) -> Row | None:
    return next(copy.execute(f"SELECT * FROM {key[0]} WHERE {BY_KEY[key[0]]}", key[1:]), None)


def changed_rows(copy: sqlite3.Connection) -> Changes:
    changes = {key: read_row(copy, key) for key in dict.fromkeys(changed_keys(copy))}
    copy.execute("DELETE FROM changed")
    return changes


def write_rows(copy: sqlite3.Connection, changes: Changes) -> None:
    """Write rows of the store into the copy. Within a transaction they count as no change."""
    (logged,) = copy.execute("SELECT COUNT(*) FROM changed").fetchone()
    copy.execute("SAVEPOINT writing")
    for (table, *keys), row in changes.items():
        if row is None:
            copy.execute(f"DELETE FROM {table} WHERE {BY_KEY[table]}", keys)
        else:
            copy.execute(f"REPLACE INTO {table} VALUES ({', '.join('?' * len(row))})", row)
    copy.execute("DELETE FROM changed WHERE rowid > ?", [logged])
    copy.execute("RELEASE writing")
