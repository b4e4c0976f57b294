"""The numbered additions to the tables of format 1."""

DEFINITIONS = "otpy_cron_definition"
MIGRATIONS = (
    f"""CREATE TABLE IF NOT EXISTS {DEFINITIONS} (
        name TEXT NOT NULL, slot TEXT NOT NULL, job TEXT NOT NULL, definition TEXT NOT NULL,
        PRIMARY KEY (name, slot))""",
)
