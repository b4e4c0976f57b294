"""The numbered additions to the tables of format 1.

A migration only adds a table, which a node ignores if it does not know it, so the format stays 1.
Its statements can be repeated. The database's catalog tells whether it was applied, so no counter
can be wrong after an interruption.
"""

DEFINITIONS = "otpy_cron_definition"
ADDED_TABLES = (DEFINITIONS,)  # one for each migration
MIGRATIONS = (
    # 1: the definitions of open slots whose entries were replaced.
    f"""CREATE TABLE IF NOT EXISTS {DEFINITIONS} (
        name TEXT NOT NULL, slot TEXT NOT NULL, job TEXT NOT NULL, definition TEXT NOT NULL,
        PRIMARY KEY (name, slot))""",
)
NOT_MIGRATED = (
    f"cron lacks the right to create or use the table {DEFINITIONS}. The owner of its tables must "
    "run:\n{};"
)
