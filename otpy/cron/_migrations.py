"""The numbered additions to the tables of format 1.

A migration only adds a table, which a node ignores if it does not know it, so the format stays 1.
Its statements can be repeated. The database's catalog tells whether it was applied, so no counter
can be wrong after an interruption. A role may lack the right to a table, so code first asks
``may_use``.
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
    f"cron lacks the right to create or use the table {DEFINITIONS}, so a slot whose entry is "
    "replaced fails instead of being retried. `otpy cron sql MODULE:NAME`, or `manage.py otpy cron "
    "sql`, prints the statements that the owner of the tables must run"
)
